package robustness

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// persistedRequests derives from the events of all watchers what etcd's checks would read from the members' logs.
func persistedRequests(history []report.ClientReport) ([]model.EtcdRequest, error) {
	revisions := eventsByRevision(history)
	if len(revisions) == 0 {
		return nil, errors.New("no watcher has seen anything")
	}
	log := newLog(history)
	for index := range len(revisions) {
		revision := int64(index + 2)
		events, ok := revisions[revision]
		if !ok {
			return nil, fmt.Errorf("no watcher has seen revision %d", revision)
		}
		log.add(events)
	}
	// Watchers do not see whether these took effect. At the end of the log, the checks allow them at any time.
	return append(log.requests, log.failedCompactions...), nil
}

func eventsByRevision(history []report.ClientReport) map[int64][]model.WatchEvent {
	revisions := map[int64][]model.WatchEvent{}
	for _, client := range history {
		for _, watch := range client.Watch {
			if watch.Request.Key != "" {
				continue
			}
			seen := map[int64][]model.WatchEvent{}
			for _, response := range watch.Responses {
				for _, event := range response.Events {
					seen[event.Revision] = append(seen[event.Revision], event)
				}
			}
			maps.Copy(revisions, seen)
		}
	}
	return revisions
}

// The revision of a revocation is 0 if its client got no response.
type revocation struct{ lease, revision int64 }

type requestLog struct {
	requests          []model.EtcdRequest
	failedCompactions []model.EtcdRequest
	revocations       map[revocation]bool
	// The recorded events have no lease, but each put has its own value.
	leaseOfValue map[model.ValueOrHash]int64
	leaseOfKey   map[string]int64
}

func newLog(history []report.ClientReport) *requestLog {
	log := &requestLog{
		revocations:  map[revocation]bool{},
		leaseOfValue: map[model.ValueOrHash]int64{},
		leaseOfKey:   map[string]int64{},
	}
	for _, client := range history {
		for _, call := range client.KeyValue {
			request, response := call.Input.(model.EtcdRequest), call.Output.(model.MaybeEtcdResponse)
			switch {
			case request.Type == model.Txn:
				for _, operation := range request.Txn.AllOperations() {
					log.leaseOfValue[operation.Put.Value] = operation.Put.LeaseID
				}
			case request.Type == model.LeaseRevoke:
				log.revocations[revocation{request.LeaseRevoke.LeaseID, response.Revision}] = true
			case request.Type == model.Compact && response.Error != "":
				log.failedCompactions = append(log.failedCompactions, request)
			}
		}
	}
	return log
}

// add appends the request that has caused the events of a revision.
func (l *requestLog) add(events []model.WatchEvent) {
	txn := &model.TxnRequest{}
	request := model.EtcdRequest{Type: model.Txn, Txn: txn}
	if lease := l.leaseOfKey[events[0].Key]; l.isRevocation(lease, events) {
		request = model.EtcdRequest{Type: model.LeaseRevoke, LeaseRevoke: &model.LeaseRevokeRequest{LeaseID: lease}}
	}
	for _, event := range events {
		lease := l.leaseOfValue[event.Value]
		l.leaseOfKey[event.Key] = lease
		if lease != 0 {
			grant := &model.LeaseGrantRequest{LeaseID: lease}
			l.requests = append(l.requests, model.EtcdRequest{Type: model.LeaseGrant, LeaseGrant: grant})
		}
		txn.OperationsOnSuccess = append(txn.OperationsOnSuccess, model.EtcdOperation{
			Type:   event.Type,
			Put:    model.PutOptions{Key: event.Key, Value: event.Value, LeaseID: lease},
			Delete: model.DeleteOptions{Key: event.Key},
		})
	}
	l.requests = append(l.requests, request)
}

// isRevocation reports whether the events delete exactly the keys of a lease that a client may have revoked then.
func (l *requestLog) isRevocation(lease int64, events []model.WatchEvent) bool {
	if !l.revocations[revocation{lease, events[0].Revision}] && !l.revocations[revocation{lease, 0}] {
		return false
	}
	var keys []string
	for key, attached := range l.leaseOfKey {
		if attached == lease {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return slices.EqualFunc(keys, events, func(key string, event model.WatchEvent) bool {
		return event.Type == model.DeleteOperation && event.Key == key
	})
}
