//! Tests of arguments that cannot be parsed: the errors, and the exit code.

use super::{config, exit, from_file, run_with};
use crate::config::StartRefusal;

/// The errors have Go's text, followed by advice.
#[test]
fn unreadable_flags_exit_with_2() {
    for (arguments, text) in [
        (vec!["--no-such"], "flag provided but not defined: -no-such"),
        (
            vec!["-experimental-initial-corrupt-check=true"],
            "flag provided but not defined: -experimental-initial-corrupt-check; did you mean \
             --feature-gates=InitialCorruptCheck=true?",
        ),
        (vec!["--name"], "flag needs an argument: -name"),
        (vec!["---name=x"], "bad flag syntax: ---name=x"),
        (vec!["--=x"], "bad flag syntax: --=x"),
        (vec!["--pre-vote=maybe"], "invalid boolean value \"maybe\" for -pre-vote: parse error"),
        (vec!["--pre-vote=Yes"], "invalid boolean value \"Yes\" for -pre-vote: parse error; write true"),
        (
            vec!["--heartbeat-interval", "x"],
            "invalid value \"x\" for flag -heartbeat-interval: parse error; write a number of milliseconds",
        ),
        (
            vec!["--heartbeat-interval=100ms"],
            "invalid value \"100ms\" for flag -heartbeat-interval: parse error; it is a number of milliseconds: \
             write 100",
        ),
        (
            vec!["--max-txn-ops", "99999999999999999999"],
            "invalid value \"99999999999999999999\" for flag -max-txn-ops: value out of range; write a whole number, 0 \
             or more",
        ),
        (
            vec!["--max-txn-ops= 5"],
            "invalid value \" 5\" for flag -max-txn-ops: parse error; write 5, without spaces or quotes around it",
        ),
        (
            vec!["--grpc-keepalive-timeout=5"],
            "invalid value \"5\" for flag -grpc-keepalive-timeout: parse error; it needs a unit: 5s, 5m or 5ms",
        ),
        (
            vec!["--grpc-keepalive-interval=1d"],
            "invalid value \"1d\" for flag -grpc-keepalive-interval: parse error; write 24h",
        ),
        (
            vec!["--max-concurrent-streams=-1"],
            "invalid value \"-1\" for flag -max-concurrent-streams: strconv.ParseUint: parsing \"-1\": invalid \
             syntax; write a whole number, 0 or more",
        ),
        (
            vec!["--quota-backend-bytes=8 giga"],
            "invalid value \"8 giga\" for flag -quota-backend-bytes: parse error; write a number of bytes, or one with \
             a unit, such as 8GiB",
        ),
        (
            vec!["--listen-client-urls=localhost:2379"],
            "invalid value \"localhost:2379\" for flag -listen-client-urls: URL scheme must be http, https, unix, or \
             unixs: localhost:2379; write http://localhost:2379, or https://",
        ),
        (
            vec!["--initial-cluster-state=old"],
            "invalid value \"old\" for flag -initial-cluster-state: invalid value; write one of new, existing",
        ),
        (
            vec!["--feature-gates=Foo=true"],
            "invalid value \"Foo=true\" for flag -feature-gates: unrecognized feature gate: Foo; write Name=true or \
             Name=false, separated by commas",
        ),
    ] {
        assert_eq!(exit(&arguments), StartRefusal { code: 2, problems: vec![text.to_owned()] });
    }
}

#[test]
fn all_mistakes_are_reported_and_the_first_determines_the_exit_code() {
    let arguments = [
        "--nmae",
        "a",
        "--data_dir=d",
        "-foo",
        "--heartbeat-interval=1s",
        "--election-timeout=2000",
        "--logger=x",
    ];
    assert_eq!(
        exit(&arguments),
        StartRefusal {
            code: 2,
            problems: vec![
                "flag provided but not defined: -nmae; did you mean --name?".to_owned(),
                "flag provided but not defined: -data_dir; did you mean --data-dir?".to_owned(),
                "flag provided but not defined: -foo".to_owned(),
                "invalid value \"1s\" for flag -heartbeat-interval: parse error; it is a number of milliseconds: write \
                 1000"
                    .to_owned(),
                "unknown logger option \"x\"".to_owned(),
            ]
        }
    );
    let both = run_with(&["--logger=x", "--metrics"], &[("ETCD_MAX_TXN_OPS", "x")], None)
        .expect_err("there are three mistakes");
    assert_eq!((both.code, both.problems.len()), (2, 3));
    assert_eq!(exit(&["serve", "--no-such"]).code, 1, "Go stops at the first argument that is not a flag");
    assert_eq!(exit(&["--no-such", "--help"]).code, 2);
}

#[test]
fn arguments_that_are_not_flags_get_advice() {
    for (arguments, text) in [
        (vec!["serve"], "\"serve\" is not a valid flag"),
        (vec!["chek-config"], "\"chek-config\" is not a valid flag; did you mean check-config?"),
        (vec!["data-dir=d"], "\"data-dir=d\" is not a valid flag; did you mean --data-dir?"),
        (
            vec!["--pre-vote", "false"],
            "\"false\" is not a valid flag; a boolean flag takes its value after an equals sign: --pre-vote=false",
        ),
        (
            vec!["\u{2013}name", "a"],
            "\"\u{2013}name\" is not a valid flag; it begins with '\u{2013}', not with --; did you mean --name?",
        ),
        (vec!["--", "x"], "\"x\" is not a valid flag"),
    ] {
        assert_eq!(
            exit(&arguments),
            StartRefusal { code: 1, problems: vec![text.to_owned()] },
            "{arguments:?}"
        );
    }
}

/// Templates write all options, and leave the choice to a switch. etcd 3.7.4 starts with each of these.
#[test]
fn options_of_a_feature_that_is_off_are_accepted() {
    for line in [
        "--enable-distributed-tracing=false --distributed-tracing-address=otel:4317 \
         --distributed-tracing-sampling-rate=-5",
        "--distributed-tracing-service-name=db --distributed-tracing-instance-id=m1",
        "--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA --tls-max-version=TLS1.2",
        "--grpc-keepalive-interval=-1s --grpc-keepalive-timeout=-1s --grpc-keepalive-min-time=-1s",
        "--discovery-dial-timeout=-1s --log-rotation-config-json=x --self-signed-cert-validity=0",
    ] {
        let arguments: Vec<&str> = line.split(' ').collect();
        assert_eq!(run_with(&arguments, &[], None).err(), None, "{line}");
    }
    assert_eq!(config(&["--peer-crl-file=missing"]).security.peer.crl_file, "");
    assert_eq!(run_with(&[], &[("ETCD_DISTRIBUTED_TRACING_ADDRESS", "otel:4317")], None).err(), None);
    for text in [
        "enable-distributed-tracing: false\ndistributed-tracing-address: otel:4317",
        "v2-deprecation: not-yet",
        "self-signed-cert-validity: 0\nclient-transport-security: {auto-tls: true}",
    ] {
        assert_eq!(from_file(text).err(), None, "{text}");
    }
}
