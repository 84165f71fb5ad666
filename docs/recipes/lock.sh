#!/bin/sh
# A lock that one process holds at a time, in the order of requests, and a fencing token against late writes.
#
# `etcdctl lock NAME -- COMMAND` waits for the lock, runs the command, and releases the lock when the command ends. The lock is
# attached to a lease, so it is also released after a crash. A process that loses the lock without noticing, because of a
# pause or a partition, could still write. So each write contains the revision of the lock's key, which is higher for each
# new holder, and fails if a holder with a higher revision has written before.
set -eu

# This command runs while the lock is held. $ETCD_LOCK_KEY and $ETCD_LOCK_REV contain its key and revision.
guarded='
n=$(etcdctl get recipes/lock/counter --print-value-only)
etcdctl put recipes/lock/counter $((${n:-0} + 1)) > /dev/null
'
for _ in 1 2 3 4 5; do
    etcdctl lock --ttl=60 recipes/lock/name -- sh -c "$guarded" &
done
wait
echo "five at once, one at a time: $(etcdctl get recipes/lock/counter --print-value-only)"

# Writes a key, unless a later holder of the lock has written it. The revision of the last writer is stored in KEY/fence.
fenced_put() { # key, value, revision of the lock
    etcdctl txn <<TXN
mod("$1/fence") < "$3"
value("$1/fence") < "$(printf %020d "$3")"

put $1 $2
put $1/fence $(printf %020d "$3")


TXN
}
etcdctl put recipes/lock/data/fence "$(printf %020d 0)" > /dev/null
old=$(etcdctl lock --ttl=60 recipes/lock/name -- sh -c 'echo $ETCD_LOCK_REV')
new=$(etcdctl lock --ttl=60 recipes/lock/name -- sh -c 'echo $ETCD_LOCK_REV')
# The later holder writes first. Then the earlier one continues after a pause, and its write fails.
echo "the later holder: $(fenced_put recipes/lock/data new "$new" | head -n 1)"
echo "the earlier holder: $(fenced_put recipes/lock/data old "$old" | head -n 1)"
echo "value: $(etcdctl get recipes/lock/data --print-value-only)"
