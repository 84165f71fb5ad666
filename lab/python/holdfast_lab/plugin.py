"""The plugin for pytest, with the fixture `etcd`."""

from collections.abc import Generator, Iterator
from contextlib import suppress

import pytest

from . import Cluster, start

_CLUSTER = pytest.StashKey[Cluster]()


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "etcd(members=3, flags=[]): the settings of the fixture `etcd`")


@pytest.fixture
def etcd(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """An empty cluster for this test. ETCDCTL_ENDPOINTS and HOLDFAST_LAB point to it."""
    marker = request.node.get_closest_marker("etcd")
    with start(*marker.args, **marker.kwargs) if marker else start() as cluster:
        request.node.stash[_CLUSTER] = cluster
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", ",".join(cluster.endpoints))
        monkeypatch.setenv("HOLDFAST_LAB", cluster.url)
        yield cluster


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed and _CLUSTER in item.stash:
        # A lab that has ended has no report.
        with suppress(ConnectionError):
            report.sections.append(("What has happened in the lab", item.stash[_CLUSTER].report()))
    return report
