// A lock that one process holds at a time, and writes that succeed only while it is held.
//
// The lock is a key that is attached to the holder's lease. A process that loses the lease, because of a pause or a
// partition, also loses the lock, perhaps without noticing. So each write is a transaction that fails if the key is gone.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// Lock is held until its session ends: wait for session.Done().
type Lock struct {
	client  *clientv3.Client
	session *concurrency.Session
	mutex   *concurrency.Mutex
}

// Acquire waits until the lock is free.
func Acquire(ctx context.Context, client *clientv3.Client, name string) *Lock {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(60))
	check(err)
	mutex := concurrency.NewMutex(session, name)
	check(mutex.Lock(ctx))
	return &Lock{client, session, mutex}
}

// Put writes a key if the lock is still held, and returns whether it was.
func (lock *Lock) Put(ctx context.Context, key, value string) bool {
	response, err := lock.client.Txn(ctx).If(lock.mutex.IsOwner()).Then(clientv3.OpPut(key, value)).Commit()
	check(err)
	return response.Succeeded
}

func get(ctx context.Context, client *clientv3.Client, key string) string {
	found, err := client.Get(ctx, key)
	check(err)
	if len(found.Kvs) == 0 {
		return ""
	}
	return string(found.Kvs[0].Value)
}

func main() {
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Getenv("ETCDCTL_ENDPOINTS"), ",")})
	check(err)
	defer client.Close()
	ctx := context.Background()

	var counting sync.WaitGroup
	for range 5 {
		counting.Add(1)
		go func() {
			defer counting.Done()
			lock := Acquire(ctx, client, "recipes/lock/name")
			defer lock.session.Close()
			count, _ := strconv.Atoi(get(ctx, client, "recipes/lock/counter"))
			lock.Put(ctx, "recipes/lock/counter", strconv.Itoa(count+1))
		}()
	}
	counting.Wait()
	fmt.Println("five at once, one at a time:", get(ctx, client, "recipes/lock/counter"))

	// The earlier holder loses its lease, as after a long pause, and continues when another process holds the lock.
	earlier := Acquire(ctx, client, "recipes/lock/name")
	check(earlier.session.Close())
	later := Acquire(ctx, client, "recipes/lock/name")
	defer later.session.Close()
	result := map[bool]string{true: "SUCCESS", false: "FAILURE"}
	fmt.Println("the later holder:", result[later.Put(ctx, "recipes/lock/data", "new")])
	fmt.Println("the earlier holder:", result[earlier.Put(ctx, "recipes/lock/data", "old")])
	fmt.Println("value:", get(ctx, client, "recipes/lock/data"))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
