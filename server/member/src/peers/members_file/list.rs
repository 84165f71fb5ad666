//! The hosts in a members file: `NAME=PEER_URL` on each line.

use std::path::{Path, PathBuf};

use holdfast_api::text_file::{self, TextFileError};
use holdfast_core::internal::url::UrlError;
use holdfast_core::request::Member;
use thiserror::Error;

use crate::config::{ClusterSettings, Url};

/// Limit of the hosts in a file. The leader connects to each of them in every round.
const HOSTS_MAX: usize = 16;

/// A place for one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedHost {
    pub name: String,
    pub urls: Vec<String>,
}

impl ListedHost {
    pub fn of(member: &Member) -> ListedHost {
        ListedHost { name: member.name.clone(), urls: member.peer_urls.clone() }
    }

    pub fn runs(&self, member: &Member) -> bool {
        self.urls.iter().any(|url| member.peer_urls.contains(url))
    }
}

/// Why a members file cannot be used.
#[derive(Debug, Error)]
pub enum ListError {
    #[error(transparent)]
    Read(#[from] TextFileError),
    #[error("{}:{line}: {why}", file.display())]
    Line { file: PathBuf, line: usize, why: LineError },
    #[error("{} lacks the line of this host, {own}", file.display())]
    NotListed { file: PathBuf, own: String },
}

#[derive(Debug, Error)]
pub enum LineError {
    #[error("expected NAME=PEER_URL")]
    Form,
    #[error("{0}")]
    Url(UrlError),
    #[error("an earlier line has the same name or URL")]
    Duplicate,
    #[error("a file may have at most {HOSTS_MAX} hosts")]
    TooMany,
}

/// Reads the hosts, ascending by name. This host is one of them.
pub fn read(file: &Path, settings: &ClusterSettings) -> Result<Vec<ListedHost>, ListError> {
    let mut hosts = Vec::new();
    for (line, text) in (1..).zip(text_file::read(file)?.lines().map(str::trim)) {
        if !text.is_empty() && !text.starts_with('#') {
            let host =
                parse(text, &hosts).map_err(|why| ListError::Line { file: file.to_owned(), line, why })?;
            hosts.push(host);
        }
    }
    let urls = settings.initial_advertise_peer_urls.iter().map(Url::to_string).collect();
    if !hosts.contains(&ListedHost { name: settings.name.clone(), urls }) {
        return Err(ListError::NotListed { file: file.to_owned(), own: settings.own_cluster() });
    }
    hosts.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(hosts)
}

fn parse(line: &str, earlier: &[ListedHost]) -> Result<ListedHost, LineError> {
    let parts = line.split_once('=').filter(|(name, url)| !name.is_empty() && !url.contains(','));
    let (name, url) = parts.ok_or(LineError::Form)?;
    let url = Url::parse(url.trim()).map_err(LineError::Url)?;
    let host = ListedHost { name: name.trim().to_owned(), urls: vec![url.to_string()] };
    if earlier.iter().any(|other| other.name == host.name || other.urls == host.urls) {
        return Err(LineError::Duplicate);
    }
    if earlier.len() == HOSTS_MAX { Err(LineError::TooMany) } else { Ok(host) }
}
