// Elects a leader, and a new one when its leadership ends.
//
// Candidates form a queue of keys, each attached to the candidate's lease. The first one leads. A leader whose session has
// ended must stop, because the next candidate may already lead.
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

// Leadership lasts until its session ends: wait for session.Done().
type Leadership struct {
	session  *concurrency.Session
	election *concurrency.Election
}

// Lead waits until it is elected.
func Lead(ctx context.Context, client *clientv3.Client, name, proposal string) *Leadership {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(60))
	check(err)
	election := concurrency.NewElection(session, name)
	check(election.Campaign(ctx, proposal))
	return &Leadership{session, election}
}

// Resign ends the leadership, so that the next candidate is elected.
func (leadership *Leadership) Resign(ctx context.Context) {
	check(leadership.election.Resign(ctx))
	check(leadership.session.Close())
}

func leader(ctx context.Context, leadership *Leadership) string {
	found, err := leadership.election.Leader(ctx)
	check(err)
	return string(found.Kvs[0].Value)
}

func main() {
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(os.Getenv("ETCDCTL_ENDPOINTS"), ",")})
	check(err)
	defer client.Close()
	ctx := context.Background()

	first := Lead(ctx, client, "recipes/election", "first")
	fmt.Println("elected:", leader(ctx, first))
	elected := make(chan *Leadership)
	go func() { elected <- Lead(ctx, client, "recipes/election", "second") }()
	first.Resign(ctx)
	second := <-elected
	fmt.Println("then:", leader(ctx, second))
	second.Resign(ctx)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
