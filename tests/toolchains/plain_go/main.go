// Plain producers and consumers of the client that the argument names; see ../../client_table/README.md.
package main

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
)

type client interface {
	produce(name, topic string, partition int32, value string)
	consume(name, topic, rack string)
}

var (
	brokers   = strings.Split(os.Getenv("BOOTSTRAP"), ",")
	mechanism = os.Getenv("LOGIN_MECHANISM")
	user      = os.Getenv("LOGIN_USER")
	password  = os.Getenv("LOGIN_PASSWORD")
	producers sync.Map
)

func main() {
	chosen := map[string]client{"franz-go": franzClient{}, "sarama": saramaClient{}}[os.Args[1]]
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		go run(chosen, strings.Split(lines.Text(), " "))
	}
}

func run(chosen client, words []string) {
	name := words[1]
	defer func() {
		if err := recover(); err != nil {
			fmt.Println(name, "ended", strings.ReplaceAll(fmt.Sprint(err), "\n", " "))
		}
	}()
	if words[0] == "produce" {
		chosen.produce(name, words[2], int32(must(strconv.Atoi(words[3]))), words[4])
	} else if words[0] == "work" {
		chosen.(franzClient).work(name, words[2], words[3])
	} else {
		chosen.consume(name, words[2], words[3])
	}
	fmt.Println(name, "done")
}

// producerOf creates a program's producer at the first call.
func producerOf[T any](name string, create func() (T, error)) T {
	producer, exists := producers.Load(name)
	if !exists {
		producer = must(create())
		producers.Store(name, producer)
	}
	return producer.(T)
}

func tlsConfig() *tls.Config {
	authorities := x509.NewCertPool()
	authorities.AppendCertsFromPEM(must(os.ReadFile(os.Getenv("LOGIN_CA"))))
	return &tls.Config{RootCAs: authorities}
}

func must[T any](result T, err error) T {
	check(err)
	return result
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
