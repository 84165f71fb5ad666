#!/bin/sh
# A queue from which each entry is taken once, in order; and messages that all subscribers receive.
#
# Each new key has a higher create revision than those before. So the keys of a prefix, sorted by it, are a queue. A client
# takes the first entry by deleting it in a transaction, which fails if another client was faster.
set -eu

put() { # unique name, content
    etcdctl put "recipes/queue/$1" "$2" > /dev/null
}
take() { # prints the content of the first entry, or nothing if the queue is empty
    while :; do
        head=$(etcdctl get --prefix recipes/queue/ --sort-by=CREATE --order=ASCEND --limit=1)
        [ -n "$head" ] || return 0
        key=$(echo "$head" | head -n 1)
        if etcdctl txn <<TXN | grep -q SUCCESS
version("$key") > "0"

del $key


TXN
        then
            echo "$head" | tail -n 1
            return 0
        fi
    done
}
put z first
put a second
put m third
for n in 1 2 3; do take > "taken.$n" & done
wait
echo "taken:" $(cat taken.* | sort | tr '\n' ' ')
echo "left: $(take)"

# Publish and subscribe: each subscriber receives every message, in the order of publication.
revision=$(etcdctl put recipes/topic/news 0 -w fields | sed -n 's/^"Revision" : //p')
watches=
for subscriber in 1 2; do
    etcdctl watch recipes/topic/news --rev=$((revision + 1)) > "received.$subscriber" &
    watches="$watches $!"
done
etcdctl put recipes/topic/news hello > /dev/null
etcdctl put recipes/topic/news world > /dev/null
for subscriber in 1 2; do
    until grep -qs world "received.$subscriber"; do sleep 0.1; done
    echo "subscriber $subscriber:" $(grep -v -e PUT -e recipes "received.$subscriber")
done
kill $watches
