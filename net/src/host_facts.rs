//! The part of a member's report that the program around the node knows.

mod slow_flushes;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use holdfast_api::equality::Equality;
use holdfast_api::proto::holdfast::v1::{CertificateEnd, MemoryShortage, QuotasState};

pub use self::slow_flushes::SlowFlushes;

/// Each field is set by the part of the member that measures it.
#[derive(Clone, Debug, Default)]
pub struct HostFacts {
    pub memory_shortage: Option<MemoryShortage>,
    /// `None`: there is no `--quotas-file`.
    pub quotas: Option<QuotasState>,
    /// `None`: the member does not follow etcd.
    pub equality: Option<Equality>,
    pub slow_flushes: SlowFlushes,
    pub expiries: Expiries,
}

/// When the first certificate in each file expires, in seconds since 1970, by the flag of the file. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Expiries(Arc<Mutex<BTreeMap<String, i64>>>);

impl Expiries {
    pub fn set(&self, flag: String, end_unix_s: i64) {
        self.lock().insert(flag, end_unix_s);
    }

    pub fn list(&self) -> Vec<CertificateEnd> {
        self.lock()
            .iter()
            .map(|(flag, end)| CertificateEnd { flag: flag.clone(), end_unix_s: *end })
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, i64>> {
        self.0.lock().expect("no thread panics while it holds the lock")
    }
}
