package feed

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"time"

	"curfew.example/go/internal/core"
	"curfew.example/go/internal/strictjson"
	"curfew.example/go/internal/token"
)

// Scopes is the value of the Curfew-Scopes header: the scopes that this package can parse.
const Scopes = "session, user, all, key, change, application"

// MaxDepth is the nesting limit for a message.
const MaxDepth = 16

var (
	positionPattern = regexp.MustCompile(`^([!-~]+)\.(\d+)$`)
	// time.Parse alone would also accept offsets, decimal commas, and one-digit hours.
	timePattern = regexp.MustCompile(`^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?Z$`)
)

// position identifies an entry in a cluster's log. The zero value means that there is no position.
type position struct {
	cluster string
	index   int64
}

func parsePosition(text string) (position, bool) {
	match := positionPattern.FindStringSubmatch(text)
	if match == nil || len(text) > 128 {
		return position{}, false
	}
	index, ok := strictjson.Integer(json.Number(match[2]))
	return position{strings.Clone(match[1]), index}, ok
}

func (p position) String() string { return fmt.Sprintf("%s.%d", p.cluster, p.index) }

// freshness is what a node reports about its own data.
type freshness struct {
	fresh                       bool
	index                       int64
	stalenessMs, maxStalenessMs int64
	bootID                      string
	bootMs, clusterMs           int64
}

type message struct{ *strictjson.Fields }

func parseMessage(text string) message { return message{strictjson.ParseFields(text, MaxDepth)} }

func (m message) freshness() freshness {
	return freshness{
		fresh:          m.Bool("fresh"),
		index:          m.Integer("index"),
		stalenessMs:    m.Integer("staleness_ms"),
		maxStalenessMs: m.Integer("max_staleness_ms"),
		bootID:         strings.Clone(m.String("boot")),
		bootMs:         m.Integer("t_ms"),
		clusterMs:      m.timeMs("now"),
	}
}

func (m message) position() position {
	p, ok := parsePosition(m.String("position"))
	m.Require(ok, "position")
	return p
}

func (m message) timeMs(name string) int64 {
	text := m.String(name)
	parsed, err := time.Parse(time.RFC3339, text)
	m.Require(err == nil && timePattern.MatchString(text) && parsed.Year() >= 1970, name)
	return parsed.UnixMilli()
}

func (m message) revocations() []core.Revocation {
	var revocations []core.Revocation
	for _, element := range m.Array("revocations") {
		object, _ := element.(map[string]any)
		nested := message{&strictjson.Fields{Object: object}}
		revocations = append(revocations, nested.revocation())
		if nested.Err != nil {
			m.Err = fmt.Errorf("invalid revocation: %w", nested.Err)
			return nil
		}
	}
	return revocations
}

func (m message) revocation() core.Revocation {
	r := core.Revocation{RetainMs: m.timeMs("until") - m.timeMs("at")}
	m.Require(r.RetainMs >= 0, "until")
	// These fields must have the right type even if the scope doesn't use them.
	for _, name := range []string{"session_id", "user_id", "application", "except_session_id", "kid", "reason"} {
		m.OptionalString(name)
	}
	for _, name := range []string{"index", "rev_below"} {
		if m.Object[name] != nil {
			m.Integer(name)
		}
	}
	switch m.String("scope") {
	case "session":
		r.Scope, r.ID = core.ScopeSession, token.SessionID(m.Fields, "session_id")
	case "user":
		r.Scope, r.ID, r.Below = core.ScopeUser, m.String("user_id"), m.Integer("rev_below")
		if m.Object["except_session_id"] != nil {
			r.Except = token.SessionID(m.Fields, "except_session_id")
		}
	case "application":
		r.Scope, r.ID, r.Below = core.ScopeApplication, m.String("application"), m.Integer("rev_below")
	case "all":
		r.Scope, r.Below = core.ScopeAll, m.Integer("rev_below")
	case "key":
		r.Scope, r.ID = core.ScopeKey, m.String("kid")
	case "change":
		r.Scope, r.ID, r.Below = core.ScopeChange, token.SessionID(m.Fields, "session_id"), m.Integer("index")
	default:
		m.Require(false, "scope")
	}
	// Copy the strings so that they don't keep the entire message in memory.
	r.ID, r.Except = strings.Clone(r.ID), strings.Clone(r.Except)
	return r
}
