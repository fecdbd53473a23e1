package strictjson

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"curfew.example/go/internal/testutil"
)

func TestRejectsAmbiguousJSON(t *testing.T) {
	for _, text := range []string{
		`{"a":1,"\u0061":2}`, `{"a":"\ud800"}`, `{"a":"\udc00\ud800"}`, "{\"a\":\"\xff\"}", `{"a":1e999}`,
		`{"a":[[]]}`, `{"a":1,}`, `{"a":[1,]}`, `{"a":01}`, `{"a":1e}`, "\uFEFF{}", `{}{}`, `[]`, ``,
	} {
		if _, err := Parse(text, 2); err == nil {
			t.Errorf("accepted %q", text)
		}
	}
}

func FuzzAgreesWithStandardLibrary(f *testing.F) {
	testutil.AddMutations(f, 5000, `{"a":[1,-0.5e+3,true,false,null], "b":{"c":{}}}`, `{"é\n\/":"\ud83d\ude00\u0000x"}`)
	f.Fuzz(func(t *testing.T, text string) {
		var want map[string]any
		decoder := json.NewDecoder(strings.NewReader(text))
		decoder.UseNumber()
		valid := decoder.Decode(&want) == nil && json.Valid([]byte(text))
		if got, err := Parse(text, 16); err == nil && (!valid || !reflect.DeepEqual(got, want)) {
			t.Fatalf("%q: got %v, want %v", text, got, want)
		}
		// Encoding a value again removes any ambiguity, so the result must be accepted.
		var normalized map[string]any
		if json.Unmarshal([]byte(text), &normalized) == nil && normalized != nil {
			encoded, err := json.Marshal(normalized)
			testutil.WantError(t, err, nil)
			testutil.WantError(t, testutil.Err(Parse(string(encoded), len(encoded))), nil)
		}
	})
}
