package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
)

// curfew uses the HTTP API as the SDKs do: it keeps connections open, sends an idempotency key with every write, and
// decodes every response.
type curfew struct {
	nodes  []string
	key    string
	client *http.Client
}

type curfewRequest struct {
	UserID      string `json:"user_id,omitempty"`
	SessionID   string `json:"session_id,omitempty"`
	Token       string `json:"session_token,omitempty"`
	Consistency string `json:"consistency,omitempty"`
}

type sessionReference struct {
	ID string `json:"session_id"`
}

type curfewResponse struct {
	Session sessionReference `json:"session"`
	Token   string           `json:"session_token"`
	Revoked int              `json:"revoked"`
}

func newCurfew(nodes []string, key string, clients int) *curfew {
	transport := &http.Transport{MaxIdleConnsPerHost: clients, DisableCompression: true}
	return &curfew{nodes, key, &http.Client{Transport: transport}}
}

func (c *curfew) throughFollower() system {
	return &curfew{[]string{c.nodes[1], c.nodes[1]}, c.key, c.client}
}

func (c *curfew) login(ctx context.Context) (session, error) {
	response, err := c.write(ctx, "/v1/sessions", curfewRequest{UserID: rand.Text()})
	return session{response.Session.ID, response.Token}, err
}

func (c *curfew) read(ctx context.Context, s session) error {
	body := curfewRequest{Token: s.Token, Consistency: "strict"}
	_, err := c.post(ctx, c.nodes[1]+"/v1/sessions/authenticate", http.Header{}, body)
	return err
}

func (c *curfew) revoke(ctx context.Context, s session) error {
	response, err := c.write(ctx, "/v1/sessions/revoke", curfewRequest{SessionID: s.ID})
	if err == nil && response.Revoked != 1 {
		return fmt.Errorf("revoked %d sessions instead of one", response.Revoked)
	}
	return err
}

func (c *curfew) subscribe(ctx context.Context, index int) (subscription, error) {
	stream, err := c.send(ctx, http.MethodGet, c.nodes[index%len(c.nodes)]+"/v1/revocations/stream", http.Header{}, nil)
	if err != nil {
		return nil, err
	}
	reader := bufio.NewReader(stream)
	// The first heartbeat follows the existing revocations.
	if _, err := nextEvent(reader, "event: heartbeat\n"); err != nil {
		return nil, err
	}
	return func() (ids []string, err error) {
		data, err := nextEvent(reader, "event: revocation\n")
		if err != nil {
			return nil, err
		}
		var event struct {
			Revocations []sessionReference `json:"revocations"`
		}
		err = json.Unmarshal(data, &event)
		for _, revocation := range event.Revocations {
			ids = append(ids, revocation.ID)
		}
		return ids, err
	}, nil
}

// nextEvent returns the data of the next server-sent event that has the given line.
func nextEvent(reader *bufio.Reader, eventLine string) ([]byte, error) {
	for found := false; ; {
		line, err := reader.ReadBytes('\n')
		if err != nil {
			return nil, err
		}
		if data, isData := bytes.CutPrefix(line, []byte("data:")); isData && found {
			return data, nil
		}
		found = found || string(line) == eventLine
	}
}

func (c *curfew) write(ctx context.Context, path string, body curfewRequest) (curfewResponse, error) {
	return c.post(ctx, c.nodes[0]+path, http.Header{"Idempotency-Key": {rand.Text()}}, body)
}

func (c *curfew) post(ctx context.Context, target string, header http.Header, body curfewRequest) (curfewResponse, error) {
	var response curfewResponse
	data, err := json.Marshal(body)
	if err != nil {
		return response, err
	}
	header.Set("Content-Type", "application/json")
	stream, err := c.send(ctx, http.MethodPost, target, header, data)
	if err != nil {
		return response, err
	}
	defer stream.Close()
	if data, err = io.ReadAll(stream); err == nil {
		err = json.Unmarshal(data, &response)
	}
	return response, err
}

func (c *curfew) send(ctx context.Context, method, target string, header http.Header, body []byte) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+target, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	header.Set("Authorization", "Bearer "+c.key)
	request.Header = header
	response, err := c.client.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode >= http.StatusMultipleChoices {
		defer response.Body.Close()
		problem, _ := io.ReadAll(response.Body)
		return nil, fmt.Errorf("%s returned %s: %s", target, response.Status, problem)
	}
	return response.Body, nil
}
