//! Endpoints and members from the SRV records of a domain.
//!
//! Source: etcd 3.7.4 client/pkg/srv/srv.go (GetClient); RFC 2782 (SRV).

mod name_server;
mod resolv_conf;
mod srv;

use rand::Rng;
use tokio::join;

use self::resolv_conf::{ResolvConf, ResolvConfError};
pub use self::srv::SrvFailure;

/// Why a domain has no SRV records for a service.
#[derive(Debug, thiserror::Error)]
pub enum SrvLookupError {
    #[error(transparent)]
    Settings(#[from] ResolvConfError),
    /// With the errors of the queries for the service with and without TLS.
    #[error("dns lookup errors: {secure} and {plain}")]
    NoRecords { secure: String, plain: String },
}

/// Returns the endpoints in the records: those with TLS as `https://host.:port`, then the others as
/// `http://host.:port`.
///
/// Errors: both queries have failed.
pub async fn endpoints(domain: &str, suffix: &str) -> Result<Vec<String>, SrvLookupError> {
    let found = services(domain, "etcd-client", suffix).await?.merged()?;
    Ok(found.iter().map(|(scheme, record)| format!("{scheme}://{}:{}", record.target, record.port)).collect())
}

/// An SRV record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SrvRecord {
    pub priority: u16,
    pub weight: u16,
    pub port: u16,
    /// The host name, which ends with a dot.
    pub target: String,
}

/// The result of the query for one service.
#[derive(Debug)]
pub struct SrvService {
    /// The queried name, such as `_etcd-server-ssl._tcp.example.com`.
    pub name: String,
    /// `https` or `http`.
    pub scheme: &'static str,
    /// The records in the order in which to try them.
    pub records: Result<Vec<SrvRecord>, SrvFailure>,
}

impl SrvService {
    /// Why there are no records; `None` if there are some.
    pub fn error(&self) -> Option<String> {
        let why = match self.records.as_ref().err()? {
            SrvFailure::NoSuchHost => "no such host",
            SrvFailure::Unknown(why) => why,
        };
        Some(format!("lookup {}: {why}", self.name))
    }
}

/// The records of a service with TLS, and of the same service without it.
#[derive(Debug)]
pub struct Services {
    pub secure: SrvService,
    pub plain: SrvService,
}

impl Services {
    /// Returns the records of both services, each with its scheme. Errors: both queries have failed.
    pub fn merged(self) -> Result<Vec<(&'static str, SrvRecord)>, SrvLookupError> {
        if let (Some(secure), Some(plain)) = (self.secure.error(), self.plain.error()) {
            return Err(SrvLookupError::NoRecords { secure, plain });
        }
        let with_scheme = |service: SrvService| {
            let records = service.records.unwrap_or_default();
            records.into_iter().map(move |record| (service.scheme, record))
        };
        Ok(with_scheme(self.secure).chain(with_scheme(self.plain)).collect())
    }
}

/// Queries `SERVICE-ssl` and `SERVICE` of a domain, each with the suffix if there is one.
///
/// Errors: the settings of the system cannot be read.
pub async fn services(domain: &str, service: &str, suffix: &str) -> Result<Services, SrvLookupError> {
    let conf = ResolvConf::read()?;
    let dash = if suffix.is_empty() { "" } else { "-" };
    let query = async |service: String, scheme| {
        let name = format!("_{service}{dash}{suffix}._tcp.{domain}");
        let found = srv::look_up(&conf, &name).await;
        let records = found.map(|records| {
            let records = records.iter().map(|srv| SrvRecord {
                priority: srv.priority(),
                weight: srv.weight(),
                port: srv.port(),
                target: srv.target().to_ascii(),
            });
            ordered(records.collect(), &mut rand::rng())
        });
        SrvService { name, scheme, records }
    };
    let (secure, plain) = join!(query(format!("{service}-ssl"), "https"), query(service.to_owned(), "http"));
    Ok(Services { secure, plain })
}

/// Orders records by priority, then at random: the probability of a record to be the next of its priority is its share
/// of the weight. Records without a weight come last, in the order of the response.
fn ordered(records: Vec<SrvRecord>, rng: &mut impl Rng) -> Vec<SrvRecord> {
    // Samples of an exponential distribution with the weight as rate: each record has the smallest one with exactly
    // this probability.
    let mut wait = |weight: u16| -rng.random::<f64>().ln() / f64::from(weight);
    let mut drawn: Vec<(f64, SrvRecord)> =
        records.into_iter().map(|record| (wait(record.weight), record)).collect();
    drawn.sort_by(|(a_wait, a), (b_wait, b)| a.priority.cmp(&b.priority).then(a_wait.total_cmp(b_wait)));
    drawn.into_iter().map(|(_, record)| record).collect()
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn records_are_in_order_of_priority_and_drawn_by_weight() {
        let record =
            |priority, weight, port| SrvRecord { priority, weight, port, target: "a.test.".to_owned() };
        let records =
            vec![record(2, 9, 1), record(1, 0, 2), record(1, 0, 3), record(1, 10, 4), record(1, 30, 5)];
        let mut rng = StdRng::seed_from_u64(7);
        let mut heaviest_first = 0;
        for _ in 0..1000 {
            let order: Vec<u16> =
                ordered(records.clone(), &mut rng).iter().map(|record| record.port).collect();
            assert_eq!(order[2..], [2, 3, 1]);
            heaviest_first += usize::from(order[0] == 5);
        }
        assert!((700..800).contains(&heaviest_first), "{heaviest_first}");
    }
}
