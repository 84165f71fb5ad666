//! The plans for restores and moves work with a `--wal-dir`, and do no harm if they are pasted twice or a step fails.

use holdfast_report::or_skip;
use holdfast_tests::etcd::real_etcd;

use super::commands::{Page, STANDBY, WITH_A_BACKUP};
use super::example::{Example, examples};

const CLUSTERING: &str = "operate/clustering.md";

/// No member has data, and no job of the shell runs.
const NOTHING_HAS_STARTED: &str = r#"[ -z "$(ls -d m?.etcd/member 2> /dev/null)$(jobs -r)" ]"#;

/// Commands that must print these lines, or succeed if there are none.
fn commands(script: &str, shown: &str) -> Example {
    examples(&format!("```sh\n{script}\n```\n```text\n{shown}\n```")).remove(0)
}

impl Page {
    fn position(&self, words: &str) -> usize {
        let position = self.examples.iter().position(|example| example.script.contains(words));
        position.unwrap_or_else(|| panic!("no example contains `{words}`"))
    }

    /// The examples from the one with the words `first` to the one with `last`.
    fn steps(&self, first: &str, last: &str) -> Vec<Example> {
        self.examples[self.position(first)..=self.position(last)].to_vec()
    }

    fn with_wal_dir(mut self) -> Page {
        self.examples.insert(0, commands("wal=yes", ""));
        self
    }

    /// Inserts examples before the one with these words.
    fn before(mut self, words: &str, inserted: impl IntoIterator<Item = Example>) -> Page {
        let position = self.position(words);
        self.examples.splice(position..position, inserted);
        self
    }

    /// Pastes each of these steps a second time, before the next one.
    fn twice(mut self, first: &str, last: &str) -> Page {
        let steps = self.steps(first, last).into_iter().flat_map(|step| [step.clone(), step.unchecked()]);
        self.examples.splice(self.position(first)..=self.position(last), steps);
        self
    }

    /// Pastes the steps again after a write, which must remain.
    fn again(mut self, steps: &[Example]) -> Page {
        self.examples.push(commands("etcdctl put written afterwards", "OK"));
        self.examples.extend(steps.iter().map(Example::unchecked));
        self.then("etcdctl get written", "afterwards")
    }

    fn then(mut self, script: &str, shown: &str) -> Page {
        self.examples.push(commands(script, shown));
        self
    }
}

/// The steps without their last commands, which would wait for a cluster.
fn without_clients(steps: &[Example]) -> Vec<Example> {
    let without = |step: &Example| {
        let lines: Vec<&str> = step.script.lines().filter(|line| !line.contains("etcdctl ")).collect();
        commands(&lines.join("\n"), "").unchecked()
    };
    steps.iter().map(without).collect()
}

#[test]
fn restore_can_be_pasted_twice_with_a_wal_dir() {
    let page = Page::new("operate/backup.md").after(CLUSTERING, 1).with_wal_dir();
    let plan = page.steps("stop $n", "&& start $n");
    page.twice("stop $n", "&& start $n")
        .before("stop $n", [commands("etcdctl put only in-the-old-directories", "OK")])
        .again(&plan)
        .then("holdfastutl snapshot status m1.etcd.old --source-wal-dir m1.wal.old -w fields", "\"Keys\" : 2")
        .then(r#"[ -L m1.etcd/member/wal ] && holdfastutl snapshot status rescued.etcd | grep ', 3, '"#, "")
        .check();
}

#[test]
fn failed_restore_starts_no_empty_cluster_and_can_be_repeated() {
    let mut page = Page::new("operate/backup.md").after(CLUSTERING, 1);
    let mut attempt = vec![commands("mv backup.db whole.db; head -c 9000 whole.db > backup.db", "")];
    attempt.extend(without_clients(&page.steps("stop $n", "&& start $n")));
    attempt.extend([commands(NOTHING_HAS_STARTED, ""), commands("mv whole.db backup.db", "")]);

    // The second attempt finds the members stopped, and their files moved.
    let stop = page.position("stop $n");
    page.examples[stop] = page.examples[stop].unchecked();
    page.before("stop $n", attempt).check();
}

#[test]
fn restore_from_an_archive_can_fail_and_be_pasted_twice_with_a_wal_dir() {
    let page = Page::new("operate/continuous-backup.md").after(CLUSTERING, 1).with_wal_dir();
    let plan = page.steps("kill $uploader", "&& start $n");
    let mut without_file = without_clients(&plan[2..]);
    without_file.push(commands(NOTHING_HAS_STARTED, ""));
    page.twice("kill $uploader", "&& start $n")
        .before("--output restore.db", without_file)
        .again(&plan)
        .then("holdfastutl snapshot status m1.etcd.old --source-wal-dir m1.wal.old", "")
        .check();
}

#[test]
fn forced_start_needs_its_copy_and_can_be_pasted_twice_with_a_wal_dir() {
    let page = Page::sections(CLUSTERING, |heading| heading != STANDBY).with_wal_dir();
    let plan = page.steps("mkdir m1.before", "member promote m2");
    let mut full_disk = vec![commands("cp() { false; }", "")];
    full_disk.extend(without_clients(&plan[..1]));
    full_disk.push(commands(r#"[ -z "$(jobs -r)" ] && unset -f cp && rm -r m1.before"#, ""));
    page.twice("mkdir m1.before", "member promote m2")
        .before("mkdir m1.before", full_disk)
        .again(&plan)
        .then("etcdctl member list", "..., started, m1, ..., false\n..., started, m2, ..., false")
        .then("[ ! -L m1.before/member/wal ] && holdfastutl snapshot status m1.before", "")
        .then("holdfastutl snapshot status m2.etcd.old --source-wal-dir m2.wal.old", "")
        .check();
}

#[test]
fn standby_stays_without_a_file_and_its_plan_can_be_pasted_twice_with_a_wal_dir() {
    let page = Page::sections(CLUSTERING, |heading| heading == STANDBY).after(CLUSTERING, 1).with_wal_dir();
    let plan = page.steps("--newest", "&& start 4");
    let without_file = [
        commands("last=missing.db", ""),
        plan[1].unchecked(),
        commands("etcdctl get colour --consistency=s", "blue"),
    ];
    page.twice("--newest", "&& start 4")
        .before("--newest", without_file)
        .again(&plan)
        .then("holdfastutl snapshot status m4.etcd.old --source-wal-dir m4.wal.old", "")
        .check();
}

#[test]
fn move_from_etcd_can_be_pasted_twice_with_a_wal_dir() {
    let Some(etcd) = or_skip(real_etcd()) else { return };
    let mut page = Page::new("operate/migration.md").with_wal_dir();
    page.etcd = Some(etcd.path().to_owned());
    page.twice("replace 3", "rm -r").twice("restore move.db", "restore move.db").check();
}

#[test]
fn way_back_to_etcd_can_be_pasted_twice_with_a_wal_dir() {
    let Some(etcd) = or_skip(real_etcd()) else { return };
    let page = Page::sections("operate/back-to-etcd.md", |heading| heading != WITH_A_BACKUP);
    let mut page = page.after(CLUSTERING, 1).with_wal_dir();
    page.etcd = Some(etcd.path().to_owned());
    let plan = page.steps("--newest", "etcd --name");
    page.twice("to-etcd", "etcd --name").again(&plan).then("ls -d m1.wal/before-etcd", "").check();
}
