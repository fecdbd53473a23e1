package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	sessionPrefix    = "sessions/"
	revocationPrefix = "revoked/"
)

// sessionValue is about as long as an encoded session.
var sessionValue = strings.Repeat("v", 200)

// etcd uses the native gRPC client. All requests to a node share one connection, which lets gRPC batch them.
type etcd struct {
	nodes            []string
	leader, follower *clientv3.Client
	// Keys ascend, as in etcd's published benchmarks. That is the best case for its B+ tree and its index.
	lastID atomic.Int64
}

func connectEtcd(ctx context.Context, nodes []string) (*etcd, error) {
	e := &etcd{nodes: nodes}
	e.lastID.Store(time.Now().UnixNano())
	for _, node := range nodes {
		client, err := dialEtcd(node)
		if err != nil {
			return nil, err
		}
		status, err := client.Status(ctx, node)
		if err != nil {
			return nil, err
		}
		if status.Leader == status.Header.MemberId {
			e.leader = client
		} else {
			e.follower = client
		}
	}
	if e.leader == nil || e.follower == nil {
		return nil, errors.New("etcd needs a leader and a follower")
	}
	return e, nil
}

func dialEtcd(node string) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{Endpoints: []string{node}})
}

func (e *etcd) throughFollower() system {
	follower := &etcd{nodes: e.nodes, leader: e.follower, follower: e.follower}
	follower.lastID.Store(e.lastID.Load())
	return follower
}

func (e *etcd) login(ctx context.Context) (session, error) {
	id := strconv.FormatInt(e.lastID.Add(1), 10)
	_, err := e.leader.Put(ctx, sessionPrefix+id, sessionValue)
	return session{ID: id}, err
}

func (e *etcd) read(ctx context.Context, s session) error {
	response, err := e.follower.Get(ctx, sessionPrefix+s.ID)
	if err == nil && len(response.Kvs) != 1 {
		return fmt.Errorf("session %s is missing", s.ID)
	}
	return err
}

func (e *etcd) revoke(ctx context.Context, s session) error {
	_, err := e.leader.Put(ctx, revocationPrefix+s.ID, s.ID)
	return err
}

func (e *etcd) subscribe(ctx context.Context, index int) (subscription, error) {
	client, err := dialEtcd(e.nodes[index%len(e.nodes)])
	if err != nil {
		return nil, err
	}
	responses := client.Watch(ctx, revocationPrefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	next := func() (ids []string, err error) {
		response, isOpen := <-responses
		if !isOpen {
			return nil, errors.New("the watch closed")
		}
		for _, event := range response.Events {
			ids = append(ids, string(event.Kv.Value))
		}
		return ids, response.Err()
	}
	// The first response confirms that the watch exists.
	_, err = next()
	return next, err
}
