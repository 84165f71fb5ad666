//! `--quotas-file`

use std::path::PathBuf;
use std::sync::Arc;

use holdfast_api::text_file::{self, TextFileError};
use holdfast_core::internal::quotas::{QuotaRules, RuleError};

use super::MemorySettings;
use super::report::ConfigReport;
use super::value::GivenFlags;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QuotasFile {
    pub path: PathBuf,
    /// Whether there is something for a percentage to refer to.
    has_store_quota: bool,
    /// The last valid contents.
    pub rules: Arc<QuotaRules>,
}

impl QuotasFile {
    pub(super) fn of(
        settings: &GivenFlags,
        memory: &MemorySettings,
        report: &mut ConfigReport,
    ) -> Option<QuotasFile> {
        let path = Some(settings.text("quotas-file")).filter(|path| !path.is_empty())?.into();
        let mut file =
            QuotasFile { path, has_store_quota: memory.quota_bytes().is_some(), rules: Arc::default() };
        match file.read() {
            Ok(rules) => file.rules = Arc::new(rules),
            Err(why) => report.refuse(format!("--quotas-file: {why}")),
        }
        Some(file)
    }

    pub fn read(&self) -> Result<QuotaRules, QuotasFileError> {
        let text = text_file::read(&self.path)?;
        let rules: QuotaRules =
            text.parse().map_err(|error| QuotasFileError::Rule { path: self.path.clone(), error })?;

        if rules.has_percentage() && !self.has_store_quota {
            return Err(QuotasFileError::NoStoreQuota { path: self.path.clone() });
        }
        Ok(rules)
    }
}

/// Why the rules of the file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QuotasFileError {
    #[error(transparent)]
    Read(#[from] TextFileError),
    #[error("{path}:{}: {}", error.line, error.what)]
    Rule { path: PathBuf, error: RuleError },
    #[error("{path}: a percentage needs a quota for the store, but --quota-backend-bytes is negative")]
    NoStoreQuota { path: PathBuf },
}
