// Producers and consumers of the history checker, which stay open between commands; see ../../histories/README.md.
package main

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const pollRecordsMax = 500

type sessionCommand struct {
	Name                 string
	Bootstrap            string
	Idempotent           *bool
	Codec                string
	TransactionalID      string `json:"transactional_id"`
	TransactionTimeoutMs int    `json:"transaction_timeout_ms"`
	Group                string
	Protocol             string
	Subscribe            []string
	Assign               []position
	ReadCommitted        bool  `json:"read_committed"`
	FetchBytes           int32 `json:"fetch_bytes"`
	Records              []sessionRecord
	Offsets              []position
	PauseMs              int `json:"pause_ms"`
	WaitMs               int `json:"wait_ms"`
	Commit               bool
}

type position struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

type sessionRecord struct {
	position
	ID    string  `json:"id"`
	Key   *string `json:"key"`
	Value *string `json:"value"`
}

type session struct {
	client *kgo.Client
	group  string
	// Set if the session consumes in transactions.
	transacting *kgo.GroupTransactSession
}

var sessions sync.Map

func inSession(run func(*session, sessionCommand) (any, error)) operation {
	return func(cmd command) (any, error) {
		found, isOpen := sessions.Load(cmd.Session.Name)
		if !isOpen {
			return nil, errors.New("the session is not open")
		}
		return run(found.(*session), cmd.Session)
	}
}

func openSession(whole command) (any, error) {
	cmd := whole.Session
	options := append(producerOptions(cmd), consumerOptions(cmd)...)
	options = append(options, kgo.SeedBrokers(strings.Split(cmd.Bootstrap, ",")...))
	opened := &session{group: cmd.Group}
	var err error
	if cmd.TransactionalID != "" && len(cmd.Subscribe) > 0 {
		if opened.transacting, err = kgo.NewGroupTransactSession(options...); err == nil {
			opened.client = opened.transacting.Client()
		}
	} else {
		opened.client, err = kgo.NewClient(options...)
	}
	if err != nil {
		return nil, err
	}
	sessions.Store(cmd.Name, opened)
	if cmd.TransactionalID != "" {
		_, _, err = opened.client.ProducerID(context.Background())
	}
	return nil, err
}

func producerOptions(cmd sessionCommand) []kgo.Opt {
	options := []kgo.Opt{kgo.RecordPartitioner(kgo.ManualPartitioner())}
	if cmd.Idempotent != nil && !*cmd.Idempotent {
		options = append(options, kgo.DisableIdempotentWrite())
	}
	if cmd.Codec != "" {
		options = append(options, kgo.ProducerBatchCompression(codecs[cmd.Codec]))
	}
	if cmd.TransactionalID != "" {
		timeout := time.Duration(cmd.TransactionTimeoutMs) * time.Millisecond
		options = append(options, kgo.TransactionalID(cmd.TransactionalID), kgo.TransactionTimeout(timeout))
	}
	return options
}

func consumerOptions(cmd sessionCommand) []kgo.Opt {
	var options []kgo.Opt
	if cmd.ReadCommitted {
		options = append(options, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	if cmd.FetchBytes > 0 {
		options = append(options, kgo.FetchMaxBytes(cmd.FetchBytes), kgo.FetchMaxPartitionBytes(cmd.FetchBytes))
	}
	if len(cmd.Assign) > 0 {
		assigned := map[string]map[int32]kgo.Offset{}
		for _, each := range cmd.Assign {
			if assigned[each.Topic] == nil {
				assigned[each.Topic] = map[int32]kgo.Offset{}
			}
			assigned[each.Topic][each.Partition] = kgo.NewOffset().AtStart()
		}
		return append(options, kgo.ConsumePartitions(assigned))
	}
	switch cmd.Protocol {
	case "classic":
		options = append(options, kgo.ConsumeTopics(cmd.Subscribe...), kgo.ConsumerGroup(cmd.Group))
	case "consumer":
		options = append(options, kgo.ConsumeTopics(cmd.Subscribe...), kgo.ConsumerGroup(cmd.Group))
		options = append(options, kgo.ServerSideBalancer())
	case "share":
		options = append(options, kgo.ConsumeTopics(cmd.Subscribe...), kgo.ShareGroup(cmd.Group))
	}
	return options
}

func (s *session) send(cmd sessionCommand) (any, error) {
	results := make([]map[string]any, len(cmd.Records))
	var pending sync.WaitGroup
	for index, each := range cmd.Records {
		made := &kgo.Record{Topic: each.Topic, Partition: each.Partition, Key: bytes(each.Key), Value: bytes(each.Value)}
		made.Headers = []kgo.RecordHeader{{Key: "id", Value: []byte(each.ID)}}
		pending.Add(1)
		s.client.Produce(context.Background(), made, func(sent *kgo.Record, err error) {
			if err == nil {
				results[index] = map[string]any{"offset": sent.Offset}
			} else {
				results[index] = map[string]any{"error": err.Error()}
			}
			pending.Done()
		})
		time.Sleep(time.Duration(cmd.PauseMs) * time.Millisecond)
	}
	pending.Wait()
	return results, nil
}

func (s *session) begin(sessionCommand) (any, error) {
	if s.transacting != nil {
		return nil, s.transacting.Begin()
	}
	return nil, s.client.BeginTransaction()
}

// end returns whether the transaction was committed.
func (s *session) end(cmd sessionCommand) (any, error) {
	if s.transacting != nil {
		return s.transacting.End(context.Background(), kgo.TransactionEndTry(cmd.Commit))
	}
	return cmd.Commit, s.client.EndTransaction(context.Background(), kgo.TransactionEndTry(cmd.Commit))
}

func (s *session) poll(cmd sessionCommand) (any, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(cmd.WaitMs)*time.Millisecond)
	defer cancel()
	poll := s.client.PollRecords
	if s.transacting != nil {
		poll = s.transacting.PollRecords
	}
	fetches := poll(ctx, pollRecordsMax)
	records := []sessionRecord{}
	for _, each := range fetches.Records() {
		read := sessionRecord{position{each.Topic, each.Partition, each.Offset}, "", textOf(each.Key), textOf(each.Value)}
		if len(each.Headers) > 0 {
			read.ID = string(each.Headers[0].Value)
		}
		records = append(records, read)
	}
	result := map[string]any{"records": records}
	for _, failed := range fetches.Errors() {
		if !errors.Is(failed.Err, context.DeadlineExceeded) {
			result["error"] = failed.Err.Error()
		}
	}
	return result, nil
}

func textOf(data []byte) *string {
	if data == nil {
		return nil
	}
	text := string(data)
	return &text
}

func (s *session) commit(cmd sessionCommand) (any, error) {
	var offsets kadm.Offsets
	for _, each := range cmd.Offsets {
		offsets.AddOffset(each.Topic, each.Partition, each.Offset, -1)
	}
	return nil, kadm.NewClient(s.client).CommitAllOffsets(context.Background(), s.group, offsets)
}

func (s *session) close(cmd sessionCommand) (any, error) {
	sessions.Delete(cmd.Name)
	s.client.Close()
	return nil, nil
}
