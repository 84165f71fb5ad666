// A registry of services, which lists the running instances.
//
// An instance puts its address with a lease that it keeps alive. Clients list the prefix, and then watch from the next
// revision on, so that they miss no change in between.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const prefix = "recipes/registry/web/"

// Register registers an instance. It must be called again when the session has ended.
func Register(ctx context.Context, client *clientv3.Client, instance, address string) *concurrency.Session {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(60))
	check(err)
	_, err = client.Put(ctx, prefix+instance, address, clientv3.WithLease(session.Lease()))
	check(err)
	return session
}

// List returns all addresses, and the revision at which they were read.
func List(ctx context.Context, client *clientv3.Client) (string, int64) {
	found, err := client.Get(ctx, prefix, clientv3.WithPrefix())
	check(err)
	var addresses []string
	for _, kv := range found.Kvs {
		addresses = append(addresses, string(kv.Value))
	}
	return strings.Join(addresses, " "), found.Header.Revision
}

func main() {
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Getenv("ETCDCTL_ENDPOINTS"), ",")})
	check(err)
	defer client.Close()
	ctx := context.Background()

	first, second := Register(ctx, client, "a", "10.0.0.1:80"), Register(ctx, client, "b", "10.0.0.2:80")
	defer first.Close()
	registered, revision := List(ctx, client)
	fmt.Println("registered:", registered)
	check(second.Close()) // If the instance had crashed, its lease would have expired.
	// The client reconnects by itself. An error means that missed changes are compacted, and the list must be read again.
	change := <-client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(revision+1))
	check(change.Err())
	alive, _ := List(ctx, client)
	fmt.Println("alive:", alive)
	fmt.Println("watched:", change.Events[0].Type, string(change.Events[0].Kv.Key))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
