// Follows and operates a service over Tenure's HTTP API, with only the standard library.
//
//	go run client.go follow SERVICE
//	go run client.go switchover SERVICE [NODE]
//
// TENURE_CREDENTIALS is the path of a credentials file from `tenure join`.
package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"
)

const (
	// A server sends `progress` at least once a second, so a longer silence means that it is gone.
	silenceMax    = 3 * time.Second
	switchoverMax = 2 * time.Minute
)

// cluster is what a credentials file says.
type cluster struct {
	client  *http.Client
	servers []string
}

// load reads a credentials file. It lists its servers and CA certificates in comments.
func load(path string) (*cluster, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	own, err := tls.X509KeyPair(text, text)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{Certificates: []tls.Certificate{own}, RootCAs: x509.NewCertPool()}
	c := &cluster{client: &http.Client{Transport: &http.Transport{TLSClientConfig: config}}}
	for _, line := range strings.Split(string(text), "\n") {
		if server := strings.TrimPrefix(line, "# server "); server != line {
			c.servers = append(c.servers, server)
		} else if encoded := strings.TrimPrefix(line, "# CA "); encoded != line {
			der, err := base64.StdEncoding.DecodeString(encoded)
			if err != nil {
				return nil, err
			}
			ca, err := x509.ParseCertificate(der)
			if err != nil {
				return nil, err
			}
			config.RootCAs.AddCert(ca)
		}
	}
	if len(c.servers) == 0 {
		return nil, errors.New("the credentials file names no server")
	}
	return c, nil
}

// request sends a GET, or a POST if there is a body. It fails unless the status is 200.
func (c *cluster) request(ctx context.Context, server, route string, body []byte) (io.ReadCloser, error) {
	method := http.MethodGet
	if body != nil {
		method = http.MethodPost
	}
	request, err := http.NewRequestWithContext(ctx, method, "https://"+server+route, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := c.client.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		defer response.Body.Close()
		why, _ := io.ReadAll(response.Body)
		return nil, fmt.Errorf("refused: %d %s", response.StatusCode, bytes.TrimSpace(why))
	}
	return response.Body, nil
}

// call sends a request, and decodes its JSON into answer.
func (c *cluster) call(within time.Duration, server, route string, body []byte, answer any) error {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	response, err := c.request(ctx, server, route, body)
	if err != nil {
		return err
	}
	defer response.Close()
	return json.NewDecoder(response).Decode(answer)
}

type instance struct {
	Endpoint, Assigned string
	TakesRequests      bool   `json:"takes_requests"`
	Epoch              uint64 `json:"role_epoch"`
}

// event is the data of one event of a watch: a record, or the progress.
type event struct {
	Kind, Key string
	Record    json.RawMessage
	AgeMs     *int64 `json:"age_ms"`
}

// instances has the records of a watch, by their keys.
type instances map[string]instance

func (all instances) store(change event) error {
	// A removal has the record null, which leaves an instance that takes no requests.
	var record instance
	err := json.Unmarshal(change.Record, &record)
	all[change.Key] = record
	return err
}

func (all instances) describe() string {
	for _, one := range all {
		if one.Assigned == "primary" && one.TakesRequests {
			return fmt.Sprintf("%s serves in epoch %d", one.Endpoint, one.Epoch)
		}
	}
	return "no primary serves"
}

// watch reports the primary whenever it may have changed, until one server fails. It reads the file
// anew each time, so that a renewed key or a new CA is picked up.
func watch(path, service string, turn int, report func(string)) error {
	c, err := load(path)
	if err != nil {
		return err
	}
	defer c.client.CloseIdleConnections()
	server := c.servers[turn%len(c.servers)]
	// This read fails at a server without a quorum, whose watch would begin with an old state.
	if err := c.call(silenceMax, server, "/v1/services/"+service, nil, &struct{}{}); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	silence := time.AfterFunc(silenceMax, cancel)
	events, err := c.request(ctx, server, "/v1/watch?service="+service, nil)
	if err != nil {
		return err
	}
	defer events.Close()
	lines, all := bufio.NewReader(events), instances{}
	for {
		silence.Reset(silenceMax)
		line, err := lines.ReadString('\n')
		if err != nil {
			return err
		}
		if strings.HasPrefix(line, "event: reset") {
			all = instances{}
		}
		if !strings.HasPrefix(line, "data: ") {
			continue
		}
		var data event
		if err := json.Unmarshal([]byte(strings.TrimPrefix(line, "data: ")), &data); err != nil {
			return err
		}
		switch {
		case data.Kind == "instance":
			if err := all.store(data); err != nil {
				return err
			}
		case data.AgeMs != nil && *data.AgeMs > silenceMax.Milliseconds():
			return errors.New("the server has lost contact with the others")
		case data.AgeMs != nil:
			report(all.describe())
		}
	}
}

func follow(path, service string) {
	last := ""
	report := func(now string) {
		if now != last {
			fmt.Println(now)
		}
		last = now
	}
	for turn := 0; ; turn++ {
		report("unknown: " + watch(path, service, turn, report).Error())
		time.Sleep(100 * time.Millisecond)
	}
}

func switchover(path, service string, to []string) error {
	c, err := load(path)
	if err != nil {
		return err
	}
	wish := map[string]string{}
	if len(to) > 0 {
		wish["to"] = to[0]
	}
	body, err := json.Marshal(wish)
	if err != nil {
		return err
	}
	for _, server := range c.servers {
		if _, err = c.primary(server, service); err != nil {
			continue
		}
		// Once the request is sent, it may have worked even without an answer. So it is not repeated.
		var moved struct {
			Primary string
			Epoch   uint64
		}
		if err := c.call(switchoverMax, server, "/v1/switchover/"+service, body, &moved); err != nil {
			return err
		}
		fmt.Printf("%s is the primary in epoch %d\n", moved.Primary, moved.Epoch)
		return nil
	}
	return err
}

func main() {
	path, args := os.Getenv("TENURE_CREDENTIALS"), os.Args[1:]
	switch {
	case path != "" && len(args) == 2 && args[0] == "follow":
		follow(path, args[1])
	case path != "" && len(args) >= 2 && args[0] == "switchover":
		if err := switchover(path, args[1], args[2:]); err != nil {
			log.Fatal(err)
		}
	default:
		log.Fatal("usage: TENURE_CREDENTIALS=FILE client follow SERVICE | switchover SERVICE [NODE]")
	}
}
