import os
import signal
import threading

import etcd3gw
import pytest


def connect(etcd):
    return etcd3gw.client(port=etcd.member("follower").port)


def test_holder_dies_and_the_waiter_gets_the_lock(etcd):
    etcd.kill("leader")
    assert connect(etcd).lock("job").acquire()
    waiter = connect(etcd)
    session = waiter.lease(60)
    done = threading.Event()

    def renew():
        while not done.wait(0.2):
            session.refresh()

    renewing = threading.Thread(target=renew, daemon=True)
    renewing.start()
    assert not waiter.create("/locks/job", "waiter", session)
    etcd.elapse(3600)
    assert waiter.create("/locks/job", "waiter", session)
    done.set()
    renewing.join()


@pytest.mark.etcd(members=5)
def test_each_action_is_understood(etcd):
    assert len(etcd.endpoints) == 5
    client = connect(etcd)
    etcd.freeze()
    etcd.save("start")
    etcd.expire_lease(client.lease().id)
    etcd.revoke_lease(client.lease().id)
    etcd.load("start")
    etcd.elapse(0.02)
    etcd.advance(0.02)
    etcd.unfreeze()
    etcd.compact()
    etcd.move_leader("follower")
    etcd.close_connections()
    etcd.lose_replies(1)
    etcd.slow_disk("n1", 0.02)
    etcd.fill_disk("n1")
    etcd.pause("n2")
    etcd.isolate("n3")
    etcd.heal()
    etcd.restart("n1")
    etcd.drop_quorum()
    etcd.reset()
    assert "20ms has passed" in etcd.report()
    with pytest.raises(ValueError, match="did you mean `isolate`"):
        etcd.act("isolat n1")
    etcd.close()
    with pytest.raises(ConnectionError, match="start a new one"):
        etcd.heal()


def test_ending(etcd):
    etcd.kill("n2")
    if os.environ.get("ENDING") == "kill":
        os.kill(os.getpid(), signal.SIGKILL)
    assert os.environ.get("ENDING") != "fail"
