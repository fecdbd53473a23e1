// Package sse parses Server-Sent Events incrementally.
package sse

import (
	"bytes"
	"errors"
	"unicode/utf8"
)

// maxEventBytes limits the total length of an event's lines, including comments but not line endings.
const maxEventBytes = 1 << 20

// Event is one complete event.
type Event struct {
	Name, Data, ID string
	HasID          bool
}

// Parser parses one stream. The zero value is ready to use.
type Parser struct {
	event         Event
	line, data    []byte
	eventBytes    int
	afterCR       bool
	pastFirstLine bool
}

// Parse calls handle for each event that chunk completes. The stream may be split into chunks at any byte. After an
// error, the parser must be discarded.
func (p *Parser) Parse(chunk []byte, handle func(Event) error) error {
	for _, b := range chunk {
		endsCRLF := p.afterCR && b == '\n'
		p.afterCR = b == '\r'
		switch {
		case endsCRLF:
		case b == '\r' || b == '\n':
			if err := p.endLine(handle); err != nil {
				return err
			}
		case p.eventBytes == maxEventBytes:
			return errors.New("an event is larger than 1 MiB")
		default:
			p.eventBytes++
			p.line = append(p.line, b)
		}
	}
	return nil
}

func (p *Parser) endLine(handle func(Event) error) error {
	line := p.line
	if !p.pastFirstLine {
		line = bytes.TrimPrefix(line, []byte("\uFEFF"))
	}
	p.line, p.pastFirstLine = p.line[:0], true
	if len(line) == 0 {
		return p.endEvent(handle)
	}
	if !utf8.Valid(line) {
		return errors.New("an event is not valid UTF-8")
	}
	name, value, _ := bytes.Cut(line, []byte(":"))
	value = bytes.TrimPrefix(value, []byte(" "))
	switch string(name) {
	case "event":
		p.event.Name = string(value)
	case "data":
		p.data = append(append(p.data, value...), '\n')
	case "id":
		if bytes.IndexByte(value, 0) < 0 {
			p.event.ID, p.event.HasID = string(value), true
		}
	}
	return nil
}

func (p *Parser) endEvent(handle func(Event) error) error {
	event, data := p.event, p.data
	p.event, p.data, p.eventBytes = Event{}, p.data[:0], 0
	if len(data) == 0 {
		return nil
	}
	event.Data = string(data[:len(data)-1])
	return handle(event)
}
