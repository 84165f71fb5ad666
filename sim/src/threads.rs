//! Distributes simulated runs over threads.

use std::any::Any;
use std::ops::ControlFlow;
use std::sync::Mutex;

/// Stack size of threads that run seeds: nested transactions are processed recursively.
pub const STACK_BYTES: usize = 16 << 20;

/// The number of threads that keeps all processors busy.
pub fn processor_count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Calls `run` for each item, on up to `jobs` threads, and passes the results to `collect` as they arrive. After it has
/// returned `Break`, no further item is started.
pub fn run_each<T, R>(
    jobs: usize,
    items: impl Iterator<Item = T> + Send,
    run: impl Fn(T) -> R + Sync,
    collect: impl FnMut(R) -> ControlFlow<()> + Send,
) {
    const NO_PANIC: &str = "no thread panics while it holds the lock";
    let jobs = jobs.min(items.size_hint().1.unwrap_or(jobs)).max(1);
    let items = Mutex::new(Some(items));
    let collect = Mutex::new(collect);
    let next = || items.lock().expect(NO_PANIC).as_mut()?.next();
    on_threads(jobs, &|| {
        while let Some(result) = next().map(&run) {
            if collect.lock().expect(NO_PANIC)(result).is_break() {
                *items.lock().expect(NO_PANIC) = None;
            }
        }
    });
}

/// Calls `run` for each item, on up to `jobs` threads, and returns the results in the order of the items.
pub fn map<T, R: Send>(
    jobs: usize,
    items: impl Iterator<Item = T> + Send,
    run: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let mut results = Vec::new();
    let collect = |(at, result): (usize, R)| {
        results.resize_with(results.len().max(at + 1), || None);
        results[at] = Some(result);
        ControlFlow::Continue(())
    };
    run_each(jobs, items.enumerate(), |(at, item)| (at, run(item)), collect);
    results.into_iter().flatten().collect()
}

/// Runs `work` on each of `jobs` threads, and waits until all have finished.
pub fn on_threads(jobs: usize, work: &(dyn Fn() + Sync)) {
    #[cfg(not(madsim))]
    crate::allocator::keep_freed_memory();
    std::thread::scope(|scope| {
        for job in 0..jobs {
            let builder = std::thread::Builder::new().name(format!("sim-{job}")).stack_size(STACK_BYTES);
            builder.spawn_scoped(scope, work).expect("the system can start another thread");
        }
    });
}

/// The message of a panic.
pub fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message").to_owned()
}
