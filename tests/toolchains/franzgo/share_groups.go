// Share groups: members get single records, and accept or release them.
package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// work runs `count` jobs, whose values are a number and a duration in ms. It returns the jobs of each worker.
func work(cmd command) (any, error) {
	byWorker, failures := make([][]string, cmd.Workers), make([]error, cmd.Workers)
	var done atomic.Int64
	var workers sync.WaitGroup
	for index := range byWorker {
		workers.Add(1)
		go func() {
			defer workers.Done()
			byWorker[index], failures[index] = runJobs(cmd, &done)
		}()
	}
	workers.Wait()
	return byWorker, errors.Join(failures...)
}

// runJobs ends after `count` runs of all workers, or when this worker has had no job for a long time.
func runJobs(cmd command, done *atomic.Int64) ([]string, error) {
	client, err := connect(cmd, kgo.ShareGroup(cmd.Group), kgo.ConsumeTopics(cmd.Topic))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	ran, last := []string{}, time.Now()
	for done.Load() < int64(cmd.Count) && time.Since(last) < timeout {
		polling, stop := context.WithTimeout(context.Background(), 500*time.Millisecond)
		fetches := client.PollFetches(polling)
		stop()
		for _, record := range fetches.Records() {
			var number, ms int
			if _, err := fmt.Sscan(string(record.Value), &number, &ms); err != nil {
				return nil, err
			}
			time.Sleep(time.Duration(ms) * time.Millisecond)
			ran, last = append(ran, string(record.Value)), time.Now()
			done.Add(1)
			record.Ack(kgo.AckAccept)
		}
	}
	return ran, nil
}

// share accepts `count` records at their second delivery. It returns the number of deliveries of each value.
func share(cmd command) (any, error) {
	client, err := connect(cmd, kgo.ShareGroup(cmd.Group), kgo.ConsumeTopics(cmd.Topic))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	accepted := map[string]int32{}
	for len(accepted) < cmd.Count {
		if ctx.Err() != nil {
			return nil, fmt.Errorf("only %d records were delivered twice within %v", len(accepted), timeout)
		}
		polling, stop := context.WithTimeout(ctx, 500*time.Millisecond)
		fetches := client.PollFetches(polling)
		stop()
		fetches.EachRecord(func(record *kgo.Record) {
			if record.DeliveryCount() == 1 {
				record.Ack(kgo.AckRelease)
			} else {
				record.Ack(kgo.AckAccept)
				accepted[string(record.Value)] = record.DeliveryCount()
			}
		})
		if err := client.FlushAcks(ctx); err != nil {
			return nil, err
		}
	}
	return accepted, nil
}
