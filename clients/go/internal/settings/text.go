package settings

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"strings"
	"unicode"
	"unicode/utf16"
)

const maxFileBytes = 4 << 20

func (s *Settings) env(name string) string {
	if !s.FromEnv {
		return ""
	}
	return clean(os.Getenv(name))
}

// list splits the values, or the variable if there are none, at commas and whitespace.
func (s *Settings) list(values []string, variable string) ([]string, error) {
	if len(values) == 0 {
		values = []string{s.env(variable)}
	}
	text := strings.Join(values, ",")
	items := strings.FieldsFunc(text, func(r rune) bool {
		return unicode.IsSpace(r) || strings.ContainsRune(",\"'\uFEFF", r)
	})
	if len(items) == 0 && clean(text) != "" {
		return nil, errors.New(variable + " or its option contains only separators; specify at least one value")
	}
	return items, nil
}

// clean removes what editors and shells add to a value: a byte order mark, whitespace, and quotes.
func clean(value string) string {
	value = strings.TrimSpace(strings.TrimPrefix(value, "\uFEFF"))
	if last := len(value) - 1; last > 0 && value[0] == value[last] && (value[0] == '"' || value[0] == '\'') {
		return strings.TrimSpace(value[1:last])
	}
	return value
}

// readFile reads a text file. If the file can't be opened, the error omits the path, which could be a misplaced key.
func readFile(path string) (string, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", errors.Unwrap(err)
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, maxFileBytes+1))
	if err != nil {
		return "", err
	}
	if len(content) > maxFileBytes {
		return "", errors.New("the file is too large")
	}
	// PowerShell writes UTF-16.
	if bytes.HasPrefix(content, []byte{0xFF, 0xFE}) {
		units := make([]uint16, len(content)/2)
		for i := range units {
			units[i] = binary.LittleEndian.Uint16(content[2*i:])
		}
		return clean(string(utf16.Decode(units))), nil
	}
	return clean(string(content)), nil
}
