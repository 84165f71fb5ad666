//! What a single endpoint has returned.

use std::time::Duration;

use holdfast_api::equality::Equality;
use holdfast_api::go::duration;
use holdfast_api::proto::etcdserverpb::StatusResponse;
use holdfast_api::proto::holdfast::v1::{MemberReport, Vacancy};
use holdfast_client::{CallError, ChannelError, ConnectError};

/// The result of the check of an endpoint.
#[derive(Clone, Debug)]
pub struct Probe {
    pub endpoint: String,
    pub status: Result<StatusResponse, ProbeError>,
    pub software: Software,
    /// When the server's certificate expires, in seconds since 1970. `None`: no TLS.
    pub certificate_end_s: Option<i64>,
    /// `None`: the server does not send its time.
    pub clock: Option<ClockOffset>,
}

/// The program that has responded, with what it tells in addition to its status.
#[derive(Clone, Debug, Default)]
pub enum Software {
    /// Or a proxy, which hides the program behind it.
    #[default]
    Etcd,
    /// Holdfast, which has returned only its status, as release 0.1.0 does.
    Unreported {
        release: String,
        is_starting: bool,
    },
    Holdfast(Box<MemberReport>),
}

impl Software {
    pub fn is_holdfast(&self) -> bool {
        !matches!(self, Software::Etcd)
    }

    pub fn is_unreported(&self) -> bool {
        matches!(self, Software::Unreported { .. })
    }

    /// The release of Holdfast.
    pub fn release(&self) -> Option<&str> {
        match self {
            Software::Etcd => None,
            Software::Unreported { release, .. } => Some(release),
            Software::Holdfast(report) => Some(&report.release),
        }
    }

    /// Whether it serves no keys, because no majority has confirmed its start.
    pub fn is_starting(&self) -> bool {
        match self {
            Software::Etcd => false,
            Software::Unreported { is_starting, .. } => *is_starting,
            Software::Holdfast(report) => report.is_starting,
        }
    }

    pub fn report(&self) -> Option<&MemberReport> {
        match self {
            Software::Holdfast(report) => Some(report),
            Software::Etcd | Software::Unreported { .. } => None,
        }
    }

    /// `None`: it does not report that it follows etcd.
    pub fn equality(&self) -> Option<Equality> {
        self.report()?.etcd_equality.map(Equality::from)
    }
}

/// Why there is no status from an endpoint.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProbeError {
    #[error(transparent)]
    Channel(#[from] ChannelError),
    #[error(transparent)]
    Call(CallError),
    #[error("no response within {}", duration::format(*.0))]
    TimedOut(Duration),
    #[error("the server there belongs to another cluster")]
    OtherCluster,
    #[error("the member that responds there is {0}")]
    OtherMember(String),
    #[error("no response")]
    NoResponse,
    #[error("{}", .0.text())]
    Vacant(Vacancy),
    #[error("it runs, but knows no leader, and so cannot check the login")]
    NoLeaderForLogin,
    #[error("it runs, but the login has failed: {0}")]
    Login(ConnectError),
    #[error("it refuses the password, unlike another endpoint, so it may belong to another cluster")]
    OtherPassword,
}

impl From<CallError> for ProbeError {
    fn from(error: CallError) -> ProbeError {
        match error {
            CallError::Connection { why, .. } => ChannelError::Unreachable { why }.into(),
            error => ProbeError::Call(error),
        }
    }
}

/// How far a server's clock is ahead of this machine's. The exact value is between the limits, which are more than a
/// second apart: servers send their time in whole seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockOffset {
    pub min_ms: i64,
    pub max_ms: i64,
}

impl ClockOffset {
    /// The minimum difference between two clocks; 0 if they may be equal.
    pub fn apart_ms(self, other: ClockOffset) -> i64 {
        (self.min_ms - other.max_ms).max(other.min_ms - self.max_ms).max(0)
    }
}
