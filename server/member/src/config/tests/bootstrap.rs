//! Tests of the ways to find the members of a new cluster: flags, a discovery service, and DNS.

use std::time::Duration;

use super::{config, config_of, exit_line, from_file};
use crate::config::{Discovery, url};

const CONFLICTING_BOOTSTRAP: &str = "multiple discovery or bootstrap flags are set. \
                                     Choose one of \"initial-cluster\", \"discovery-endpoints\" or \"discovery-srv\"";

#[test]
fn discovery_is_configured_by_flags_or_file() {
    let flags = [
        "--name=a",
        "--discovery-token=t",
        "--discovery-endpoints=http://b:1,http://a:1",
        "--discovery-request-timeout=1m",
        "--discovery-cacert=ca",
        "--discovery-user=u:p",
    ];
    let from_flags = config(&flags);
    // The discovery token is also the cluster's token, from which the ids are derived.
    assert_eq!(from_flags.cluster.initial_cluster_token, "t");
    assert_eq!(from_flags.cluster.initial_cluster, "a=http://localhost:2380");
    let client = "{endpoints: [http://a:1, http://b:1], request-timeout: 60000000000, secure: {cacert: ca, \
                  insecure-transport: true}, auth: {username: 'u:p'}}";
    let file =
        config_of(from_file(&format!("{{name: a, discovery-config: {{token: t, client: {client}}}}}")));
    assert_eq!(from_flags.cluster.discovery, file.cluster.discovery);
    let Discovery::Service(service) = file.cluster.discovery else { panic!("expected a discovery service") };
    assert_eq!(service.request_timeout, Duration::from_secs(60));
    assert_eq!(config(&[]).cluster.discovery, Discovery::Listed);
}

#[test]
fn only_one_bootstrap_method_is_allowed() {
    for (arguments, text) in [
        (vec!["--initial-cluster=a=http://b:1", "--discovery-srv=c"], CONFLICTING_BOOTSTRAP),
        (vec!["--discovery-srv=c", "--discovery-token=t", "--discovery-endpoints=a"], CONFLICTING_BOOTSTRAP),
        (vec!["--discovery-token=t"], "both --discovery-token and --discovery-endpoints must be set"),
        (
            vec!["--discovery-token=t", "--discovery-endpoints=a, "],
            "--discovery-endpoints must not contain empty endpoints",
        ),
    ] {
        assert_eq!(exit_line(&arguments), (1, text.to_owned()), "{arguments:?}");
    }
    for (text, reason) in [
        (
            "discovery-config: {client: {endpoints: [a]}}",
            "both --discovery-token and --discovery-endpoints must be set",
        ),
        (
            "{initial-cluster: 'a=http://b:1', discovery-config: {token: t, client: {endpoints: [a]}}}",
            CONFLICTING_BOOTSTRAP,
        ),
    ] {
        let exit = from_file(text).expect_err("the file is invalid");
        assert_eq!((exit.code, exit.problems[0].as_str()), (1, reason));
    }
}

#[test]
fn listening_on_all_addresses_advertises_the_default_host() {
    let config = config(&[
        "--name=m1",
        "--listen-peer-urls=http://0.0.0.0:12380",
        "--listen-client-urls=http://0.0.0.0:12379",
        "--advertise-client-urls=http://localhost:2379",
    ]);
    assert_eq!(url::join(&config.cluster.initial_advertise_peer_urls), "http://10.0.0.7:12380");
    assert_eq!(url::join(&config.cluster.advertise_client_urls), "http://10.0.0.7:12379");
    assert_eq!(config.cluster.initial_cluster, "m1=http://10.0.0.7:12380");
    assert_eq!(config.cluster.check_bootstrap().err(), None);
}

#[test]
fn first_start_requires_this_member_in_the_initial_cluster() {
    for (arguments, text) in [
        (
            vec!["--initial-cluster=a=http://localhost:2380"],
            "couldn't find local name \"default\" in the initial cluster configuration",
        ),
        (
            vec!["--initial-cluster="],
            "couldn't find local name \"default\" in the initial cluster configuration",
        ),
        (
            vec!["--initial-cluster=default"],
            "error setting up initial cluster: URL scheme must be http, https, unix, or unixs: ",
        ),
        (
            vec!["--initial-advertise-peer-urls=http://10.0.0.1:1"],
            "--initial-cluster has default=http://localhost:2380 but missing from \
             --initial-advertise-peer-urls=http://10.0.0.1:1",
        ),
        (
            vec!["--initial-advertise-peer-urls=http://localhost:2380,http://b:1"],
            "--initial-advertise-peer-urls has http://b:1 but missing from \
             --initial-cluster=default=http://b:1,default=http://localhost:2380",
        ),
        (
            vec!["--initial-cluster=default=http://localhost:2380,default=http://localhost:2380"],
            "initial cluster default=http://localhost:2380,default=http://localhost:2380 has duplicate url",
        ),
    ] {
        let error = config(&arguments).cluster.check_bootstrap().expect_err("the cluster is invalid");
        assert_eq!(error.to_string(), text, "{arguments:?}");
    }
    let loopback = ["--initial-advertise-peer-urls=http://127.0.0.1:2380"];
    assert_eq!(config(&loopback).cluster.check_bootstrap().err(), None);
    let two =
        config(&["--initial-cluster=default=http://localhost:2380,b=http://b:1"]).cluster.check_bootstrap();
    assert_eq!(two.expect("the cluster is valid").keys().collect::<Vec<_>>(), ["b", "default"]);
    // `check_join` does not compare URLs, because the cluster already has those of a joining member.
    let joining = config(&["--initial-cluster=default=http://c:1,b=http://b:1"]);
    assert!(joining.cluster.check_bootstrap().is_err());
    assert_eq!(joining.cluster.check_join().err(), None);
}
