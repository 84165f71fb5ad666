import assert from "node:assert/strict";
import { once } from "node:events";
import test from "node:test";
import { Etcd3 } from "etcd3";
import { withCluster } from "holdfast-lab";

async function connect(etcd) {
  // Otherwise the clients of one process share a connection.
  const grpcOptions = { "grpc.use_local_subchannel_pool": 1 };
  return new Etcd3({ hosts: (await etcd.member("follower")).endpoint, grpcOptions });
}

test("the holder dies and the waiter gets the lock", withCluster(async (etcd) => {
  await etcd.kill("leader");
  const [holder, waiter] = [await connect(etcd), await connect(etcd)];
  const [held, session] = [holder.lease(60), waiter.lease(3600)];
  await Promise.all([held, session].map((lease) => once(lease, "keepaliveSucceeded")));
  const acquire = async (client, lease) =>
    (await client.if("job", "Create", "==", 0).then(lease.put("job")).commit()).succeeded;
  assert.ok(await acquire(holder, held));
  assert.ok(!(await acquire(waiter, session)));
  held.release();
  holder.close();
  await etcd.elapse(7_200_000);
  assert.ok(await acquire(waiter, session));
  await Promise.all([once(session, "lost"), etcd.expireLease(await session.grant())]);
  waiter.close();
}));

test("each action is understood", withCluster(async (etcd, t) => {
  assert.equal(etcd.endpoints.length, 5);
  const client = await connect(etcd);
  t.after(() => client.close());
  const grant = () => client.lease(60, { autoKeepAlive: false }).grant();
  await etcd.freeze();
  await etcd.save("start");
  await etcd.expireLease(await grant());
  await etcd.revokeLease(await grant());
  await etcd.load("start");
  await etcd.elapse(20);
  await etcd.advance(20);
  await etcd.unfreeze();
  await etcd.compact();
  await etcd.moveLeader("follower");
  await etcd.closeConnections();
  await etcd.loseReplies(1);
  await etcd.slowDisk("n1", 20);
  await etcd.fillDisk("n1");
  await etcd.pause("n2");
  await etcd.isolate("n3");
  await etcd.heal();
  await etcd.restart("n1");
  await etcd.dropQuorum();
  await etcd.reset();
  assert.match(await etcd.report(), /20ms has passed/);
  await assert.rejects(etcd.act("isolat n1"), /did you mean `isolate`/);
  await etcd.close();
  await assert.rejects(etcd.heal(), /start a new one/);
}, { members: 5 }));

test("ending", withCluster(async (etcd) => {
  await etcd.kill("n2");
  if (process.env.ENDING === "kill") process.kill(process.pid, "SIGKILL");
  assert.notEqual(process.env.ENDING, "fail");
}));
