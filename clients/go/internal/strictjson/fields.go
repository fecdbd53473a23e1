package strictjson

import "fmt"

// Fields reads typed fields from an object. A missing or invalid field yields the zero value and sets Err, so callers
// can read several fields and then check once.
type Fields struct {
	Object map[string]any
	// Err is the first error. It never contains any of the input.
	Err error
}

// ParseFields is like [Parse], but stores the error in the result.
func ParseFields(text string, maxDepth int) *Fields {
	object, err := Parse(text, maxDepth)
	return &Fields{object, err}
}

// Require records an error for the named field unless ok is true.
func (f *Fields) Require(ok bool, name string) {
	if !ok && f.Err == nil {
		f.Err = fmt.Errorf("the %s field is missing or invalid", name)
	}
}

// Has reports whether a field is present, even if it is null.
func (f *Fields) Has(name string) bool {
	_, ok := f.Object[name]
	return ok
}

// String returns a required string.
func (f *Fields) String(name string) string { return field[string](f, name) }

// Bool returns a required Boolean.
func (f *Fields) Bool(name string) bool { return field[bool](f, name) }

// Array returns a required array.
func (f *Fields) Array(name string) []any { return field[[]any](f, name) }

// OptionalString returns a string, or "" if the field is missing or null.
func (f *Fields) OptionalString(name string) string {
	if f.Object[name] == nil {
		return ""
	}
	return f.String(name)
}

// Strings returns a required array of strings.
func (f *Fields) Strings(name string) []string {
	var values []string
	for _, element := range f.Array(name) {
		value, ok := element.(string)
		f.Require(ok, name)
		values = append(values, value)
	}
	return values
}

// Integer returns a required integer, as defined by [Integer].
func (f *Fields) Integer(name string) int64 {
	value, ok := Integer(f.Object[name])
	f.Require(ok, name)
	return value
}

func field[T any](f *Fields, name string) T {
	value, ok := f.Object[name].(T)
	f.Require(ok, name)
	return value
}
