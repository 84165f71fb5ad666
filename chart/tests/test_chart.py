"""The life of a release."""

import json
import os
import signal
import subprocess
import threading
from contextlib import contextmanager

import pytest
import yaml


@contextmanager
def writing(release):
    """Writes all the time, and checks at the end that each member has each acknowledged write."""
    client, acknowledged, done = release["backup"], [], threading.Event()

    def write():
        while not done.wait(0.1):
            key = f"key/{len(acknowledged)}"
            if client.ctl(f"put {key} value") == "OK":
                acknowledged.append(key)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        release.until(lambda: acknowledged)
        yield
    finally:
        done.set()
        writer.join()
    assert set(acknowledged) <= set(client.ctl("get --prefix --keys-only key/").split())

    def hashes():
        return [line.split(", ")[1] for line in client.ctl("endpoint hashkv --cluster").splitlines()]

    release.until(lambda: len(set(found := hashes())) == 1 and len(found) == len(release.pods) - 1)


def test_scaling_restarts_no_member_and_can_use_old_volumes(release):
    release.apply()
    first = release.settle(3)
    with writing(release):
        release.apply("members=5")
        assert release.wanted["holdfast-0"] == release[0].spec
        grown = release.settle(5)
        assert "Leadership transferred" in release[0].ctl("move-leader holdfast-4")
        release.apply()
        assert release.settle(3) == first
        release.apply("members=5")
        assert release.settle(5) & grown == first
    assert (release.volume("data-holdfast-4") / "data/removed/member").is_dir()


def test_lost_and_removed_members_are_replaced_also_with_authentication(release):
    release.apply()
    first = release.settle(3)
    release[0].ctl("user add root --no-password")
    assert release[0].ctl("auth enable") == "Authentication Enabled"
    with writing(release):
        for number in [0, 1]:
            release.lose_volume(number)
            release.settle(3)
        # Like etcd, the cluster refuses this until the other members have been connected for five seconds.
        release.until(lambda: "removed from" in release[0].ctl("member remove holdfast-2"))
        assert not release.settle(3) & first


def test_five_members_without_tls_survive_restarts_and_two_lost_volumes(release):
    release.apply("members=5", "tls.enabled=false")
    first = release.settle(5)
    with writing(release):
        for number in reversed(range(5)):
            release.delete(number)
            release.settle(5)
        for number in range(5):
            release.delete(number, signal.SIGKILL)
        assert release.settle(5) == first
        release.lose_volume(0)
        release.lose_volume(3)
        assert len(release.settle(5) & first) == 3


def test_lost_majority_waits_for_a_restore(release):
    release.apply()
    release.settle(3)
    assert release[0].ctl("put colour blue") == "OK"
    backups = release.volume("holdfast-backup")
    release.until(lambda: any(backups.glob("snapshot-*-2.db")))
    assert "holdfast_backup_files" in release["backup"].get("backup-metrics", "/metrics")

    release.lose_volume(0)
    release.lose_volume(1)
    release.until(lambda: all("needs a majority" in release[number].log.read_text() for number in [0, 1]))
    assert not any(release[number].is_ready() for number in range(3))
    # A pod that waits ends at once, too.
    release.delete(0)
    release.until(lambda: "waits to join" in release[0].log.read_text())

    # The same backup is restored twice, and the second cluster continues after the revisions of the first.
    backup, revision, ids = max(backups.glob("*.db")).name, 2, set()
    for _ in range(2):
        for number in range(3):
            release.lose_volume(number)
        release.apply(f"restore={backup}")
        assert release["restore"].process.wait() == 0
        release.apply()
        restored = release.settle(3)
        assert release[2].ctl("get colour --print-value-only") == "blue"
        written = json.loads(release[2].ctl("put colour red -w json"))["header"]["revision"]
        assert written > revision and not restored & ids
        revision, ids = written, restored


def test_continuous_backup_restores_a_revision(release):
    values = ["backup.every=1h", "backup.changesEvery=1s", "backup.encryptionSecret=backup-key"]
    (release.volume("backup-key") / "key").write_text("k" * 64)
    release.apply(*values)
    release.settle(3)
    release.until(lambda: "Snapshot saved" in release["backup"].log.read_text())
    for colour in ["blue", "wrong"]:
        assert release[0].ctl(f"put colour {colour}") == "OK"
    revert = "revert colour --dry-run --rev=3 --from=/backups --encryption-key-file=/etc/holdfast/backup/key"
    release.until(lambda: "nothing to write" in release["backup"].ctl(revert))

    for number in range(3):
        release.lose_volume(number)
    release.apply(*values, "restore=rev-2", "restoreGeneration=1")
    assert release["restore"].process.wait() == 0
    release.apply(*values)
    release.settle(3)
    assert release[2].ctl("get colour --print-value-only") == "blue"


def test_archive_in_s3_reaches_the_uploader_and_the_restore():
    values = "backup.s3.url=s3://b/p,backup.s3.secret=aws,restore=2026-12-24T18:00:00Z"
    assert "need backup.changesEvery" in template(values).stderr
    objects = {each["kind"]: each for each in yaml.safe_load_all(template(f"{values},backup.changesEvery=9s").stdout)}
    for kind, flag in [("Deployment", "--changes-every=9s"), ("Job", "--at=2026-12-24T18:00:00Z")]:
        [container] = objects[kind]["spec"]["template"]["spec"]["containers"]
        assert {"s3://b/p", flag} <= set(container["command"])
        assert container["envFrom"] == [{"secretRef": {"name": "aws"}}]


def template(value):
    return subprocess.run(["helm", "template", os.environ["CHART"], "--set", value], capture_output=True, text=True)


def test_prometheus_accepts_the_rules(tmp_path):
    objects = yaml.safe_load_all(template("monitoring.enabled=true").stdout)
    [rules] = (yaml.dump(each["spec"]) for each in objects if each["kind"] == "PrometheusRule")
    assert "etcdInsufficientMembers" in rules
    (tmp_path / "rules.yml").write_text(rules)
    subprocess.run(["promtool", "check", "rules", tmp_path / "rules.yml"], check=True)


@pytest.mark.parametrize(
    "value",
    [
        "members=4",
        "replicas=5",
        "storage.size=10GB",
        "backup.every=daily",
        "backup.keep=0",
        "tls.secrets.peer=only",
        "flags={--force-new-cluster}",
        "restore=../file",
    ],
)
def test_invalid_value_is_refused(value):
    assert "specifications of the schema" in template(value).stderr
