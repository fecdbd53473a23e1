// Package strictjson parses the subset of JSON that every parser interprets in the same way.
//
// encoding/json is unsuitable for tokens and feed messages because it accepts duplicate names and invalid UTF-8, and
// ignores the case of names.
package strictjson

import (
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

var errMalformed = errors.New("malformed or ambiguous JSON")

// Parse parses one object that is nested at most maxDepth levels deep. Values have the types that encoding/json uses,
// with numbers as [json.Number]. Strings may share memory with text.
func Parse(text string, maxDepth int) (map[string]any, error) {
	p := parser{rest: text}
	if !utf8.ValidString(text) || !p.token("{") {
		return nil, errMalformed
	}
	object, ok := p.object(maxDepth - 1)
	if p.skipSpace(); !ok || p.rest != "" {
		return nil, errMalformed
	}
	return object, nil
}

// Integer returns a parsed value if it is an integer from 0 to 2^53 without a sign, fraction, or exponent.
func Integer(value any) (int64, bool) {
	number, _ := value.(json.Number)
	n, err := strconv.ParseUint(string(number), 10, 64)
	if err != nil || n > 1<<53 || (len(number) > 1 && number[0] == '0') {
		return 0, false
	}
	return int64(n), true
}

type parser struct{ rest string }

func (p *parser) value(depthLeft int) (any, bool) {
	p.skipSpace()
	switch {
	case p.consume(`"`):
		return p.string()
	case depthLeft > 0 && p.consume("{"):
		return p.object(depthLeft - 1)
	case depthLeft > 0 && p.consume("["):
		return p.array(depthLeft - 1)
	case p.consume("true"):
		return true, true
	case p.consume("false"):
		return false, true
	case p.consume("null"):
		return nil, true
	default:
		return p.number()
	}
}

func (p *parser) object(depthLeft int) (map[string]any, bool) {
	object := map[string]any{}
	for !p.token("}") {
		if (len(object) > 0 && !p.token(",")) || !p.token(`"`) {
			return nil, false
		}
		name, ok := p.string()
		if _, duplicate := object[name]; !ok || duplicate || !p.token(":") {
			return nil, false
		}
		if object[name], ok = p.value(depthLeft); !ok {
			return nil, false
		}
	}
	return object, true
}

func (p *parser) array(depthLeft int) ([]any, bool) {
	array := []any{}
	for !p.token("]") {
		if len(array) > 0 && !p.token(",") {
			return nil, false
		}
		element, ok := p.value(depthLeft)
		if !ok {
			return nil, false
		}
		array = append(array, element)
	}
	return array, true
}

// string parses a string whose opening quote has been consumed.
func (p *parser) string() (string, bool) {
	var decoded []byte
	for {
		end := 0
		for end < len(p.rest) && p.rest[end] >= ' ' && p.rest[end] != '"' && p.rest[end] != '\\' {
			end++
		}
		literal := p.rest[:end]
		p.rest = p.rest[end:]
		if p.consume(`"`) {
			return string(decoded) + literal, true
		}
		r, ok := p.escape()
		if !ok {
			return "", false
		}
		decoded = utf8.AppendRune(append(decoded, literal...), r)
	}
}

func (p *parser) escape() (rune, bool) {
	if len(p.rest) >= 2 && p.rest[0] == '\\' {
		if i := strings.IndexByte(`"\/bfnrt`, p.rest[1]); i >= 0 {
			p.rest = p.rest[2:]
			return rune("\"\\/\b\f\n\r\t"[i]), true
		}
	}
	first, ok := p.codeUnit()
	if !ok || !utf16.IsSurrogate(first) {
		return first, ok
	}
	second, ok := p.codeUnit()
	r := utf16.DecodeRune(first, second)
	return r, ok && r != utf8.RuneError
}

func (p *parser) codeUnit() (rune, bool) {
	if !p.consume(`\u`) || len(p.rest) < 4 {
		return 0, false
	}
	unit, err := strconv.ParseUint(p.rest[:4], 16, 16)
	p.rest = p.rest[4:]
	return rune(unit), err == nil
}

func (p *parser) number() (json.Number, bool) {
	start := p.rest
	p.consume("-")
	if (!p.consume("0") && !p.digits()) || (p.consume(".") && !p.digits()) {
		return "", false
	}
	if p.consume("e") || p.consume("E") {
		if !p.consume("+") {
			p.consume("-")
		}
		p.digits()
	}
	number := json.Number(start[:len(start)-len(p.rest)])
	// This rejects an empty exponent, and a number that is too large for a double.
	_, err := number.Float64()
	return number, err == nil
}

func (p *parser) digits() bool {
	before := len(p.rest)
	p.rest = strings.TrimLeft(p.rest, "0123456789")
	return len(p.rest) < before
}

func (p *parser) token(text string) bool {
	p.skipSpace()
	return p.consume(text)
}

func (p *parser) consume(prefix string) (found bool) {
	p.rest, found = strings.CutPrefix(p.rest, prefix)
	return found
}

func (p *parser) skipSpace() {
	if p.rest != "" && p.rest[0] <= ' ' {
		p.rest = strings.TrimLeft(p.rest, " \t\r\n")
	}
}
