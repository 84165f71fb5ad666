//! What operators see: the log and the metrics of each member are those of etcd, and no client can flood the log.

mod allowed;
mod comparison;
mod floods;
mod life;
mod observed;

use holdfast_report::or_skip;
use holdfast_tests::etcd::real_etcd;
use holdfast_tests::process::Program;

use self::comparison::Comparison;

/// The differences that `docs/reference/metrics.md` lists are ignored.
#[tokio::test]
async fn log_and_metrics_of_each_member_match_etcd_over_the_life_of_a_cluster() {
    let Some(etcd) = or_skip(real_etcd()) else { return };
    let mut comparison = Comparison::start([etcd, Program::holdfast()]).await;
    life::keys(&comparison).await;
    life::leases(&comparison).await;
    life::maintenance(&comparison).await;
    life::users(&comparison).await;
    life::logins(&mut comparison).await;
    life::revocations(&mut comparison).await;
    life::members(&mut comparison).await;
    life::restart_and_removal(&mut comparison).await;
    life::loss_of_the_quorum(&mut comparison).await;
    comparison.assert_no_secret_is_logged();
}
