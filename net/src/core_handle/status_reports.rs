//! What the program around the node adds to the metadata of each status response.

use std::fmt;
use std::sync::{Mutex, MutexGuard};

use tonic::metadata::MetadataMap;

use super::CoreHandle;

#[derive(Default)]
pub(super) struct StatusReports(Mutex<Vec<Report>>);

struct Report {
    key: &'static str,
    values: Box<dyn Fn() -> Vec<String> + Send>,
}

impl CoreHandle {
    /// Adds the source of the values for a key.
    pub fn report_in_status(&self, key: &'static str, values: impl Fn() -> Vec<String> + Send + 'static) {
        self.shared.status_reports.lock().push(Report { key, values: Box::new(values) });
    }

    pub(crate) fn add_status_reports(&self, metadata: &mut MetadataMap) {
        for Report { key, values } in self.shared.status_reports.lock().iter() {
            for value in values().iter().filter_map(|value| value.parse().ok()) {
                metadata.append(*key, value);
            }
        }
    }
}

impl StatusReports {
    fn lock(&self) -> MutexGuard<'_, Vec<Report>> {
        self.0.lock().expect("no thread panics while it holds the lock")
    }
}

impl fmt::Debug for StatusReports {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.lock().iter().map(|report| report.key)).finish()
    }
}
