// A franz-go client that reads commands as JSON lines from standard input; see ../README.md.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
)

type command struct {
	Operation   string
	Bootstrap   string
	Topic       string
	Partition   int32
	Partitions  int32
	Offset      int64
	Timestamp   int64
	At          any
	Count       int
	Workers     int
	Codec       string
	Acks        *int
	Idempotent  bool
	Records     []record
	Group       string
	Member      string
	Commit      bool
	Replicas    *int16
	Configs     map[string]*string
	Transaction string `json:"id"`
	Settings    map[string]string
	Tag         *int
	Session     sessionCommand
}

type record struct {
	Key       *string           `json:"key"`
	Value     *string           `json:"value"`
	Partition *int32            `json:"partition"`
	Offset    int64             `json:"offset"`
	Timestamp *int64            `json:"timestamp"`
	Headers   map[string]string `json:"headers"`
}

type operation func(command) (any, error)

func operations() map[string]operation {
	return map[string]operation{
		"produce":             produce,
		"begin transaction":   beginTransaction,
		"end transaction":     endTransaction,
		"close producer":      closeProducer,
		"read":                read,
		"read from timestamp": readFromTimestamp,
		"offset":              offset,
		"consume":             consume,
		"join":                join,
		"assignments":         assignments,
		"leave":               leave,
		"share":               share,
		"work":                work,
		"committed":           committed,
		"create topic":        createTopic,
		"topics":              topics,
		"describe topic":      describeTopic,
		"delete topic":        deleteTopic,
		"create partitions":   createPartitions,
		"configs":             configs,
		"alter configs":       alterConfigs,
		"groups":              groups,
		"describe group":      describeGroup,
		"delete group":        deleteGroup,
		"set group offset":    setGroupOffset,
		"delete records":      deleteRecords,
		"cluster":             cluster,
		"open":                openSession,
		"send":                inSession((*session).send),
		"begin":               inSession((*session).begin),
		"end":                 inSession((*session).end),
		"poll":                inSession((*session).poll),
		"commit":              inSession((*session).commit),
		"close":               inSession((*session).close),
	}
}

func main() {
	known := operations()
	commands := bufio.NewReaderSize(os.Stdin, 1<<20)
	for {
		line, err := commands.ReadBytes('\n')
		if err != nil {
			return
		}
		var cmd command
		if err := json.Unmarshal(line, &cmd); err != nil {
			panic(err)
		}
		if cmd.Tag != nil {
			go respond(known[cmd.Operation], cmd)
		} else {
			respond(known[cmd.Operation], cmd)
		}
	}
}

var responding sync.Mutex

func respond(run operation, cmd command) {
	result, err := run(cmd)
	response := map[string]any{"tag": cmd.Tag, "result": result}
	if err != nil {
		response = map[string]any{"tag": cmd.Tag, "error": nameOf(err), "message": err.Error()}
	}
	responding.Lock()
	defer responding.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode(response); err != nil {
		panic(err)
	}
}

// nameOf returns Kafka's name of an error, or the type of a client-side error.
func nameOf(err error) string {
	var kafka *kerr.Error
	if errors.As(err, &kafka) {
		return kafka.Message
	}
	return fmt.Sprintf("%T", err)
}
