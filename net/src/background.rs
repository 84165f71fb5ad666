//! Low-priority threads for long work that is not urgent.

/// How much the nice value is raised: while all processors are busy, such a thread gets a tenth of the time of another.
const NICE_STEPS: i32 = 10;

/// Lowers the priority of the calling thread by raising its nice value. The thread cannot undo that.
#[cfg_attr(
    not(target_os = "linux"),
    expect(unused_variables, reason = "other systems would lower the priority of the whole process")
)]
pub fn lower_priority(steps: i32) {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(steps) {
        tracing::warn!(%error, "cannot lower the priority of a thread for background work");
    }
}

/// Runs `work` on a new thread of low priority. `None`: the thread could not be started, or it panicked.
pub async fn run<T: Send + 'static>(name: &str, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (result_sender, result) = tokio::sync::oneshot::channel();
    let started = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        lower_priority(NICE_STEPS);
        // The receiver is gone if the caller has dropped the future.
        result_sender.send(work()).ok();
    });
    started.ok()?;
    result.await.ok()
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    #[tokio::test]
    async fn background_work_has_lower_priority_than_its_caller() {
        let priority = || rustix::process::getpriority_process(None).expect("the priority is readable");
        let before = priority();
        let in_background = super::run("test", priority).await.expect("the thread does not panic");
        assert_eq!(in_background, (before + super::NICE_STEPS).min(19));
        assert_eq!(priority(), before);
        assert_eq!(super::run("test", || panic!("on purpose")).await, None::<()>);
    }
}
