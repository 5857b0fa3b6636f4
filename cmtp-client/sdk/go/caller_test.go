package cmtp

import (
	"bytes"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"os"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"
)

// [NAT-23] [NAT-24] [NAT-50]
func TestVectors(t *testing.T) {
	all := vectors(t)
	for _, test := range all {
		t.Run(test.Comment, func(t *testing.T) {
			request := test.request(t)
			var got *Caller
			handler := func(_ micro.Request, caller Caller) { got = &caller }
			verifierAt(t, all[0].Headers["cmtp-node"], test.At).RequireCaller(handler).Handle(request)
			if test.Result != "valid" {
				if got != nil || request.code != "403" {
					t.Fatalf("got the caller %+v and the code %q", got, request.code)
				}
				return
			}
			if want := test.caller(t); request.code != "" || !reflect.DeepEqual(got, &want) {
				t.Fatalf("got the caller %+v and the code %q, want %+v", got, request.code, want)
			}
		})
	}
}

func TestMalformedHeadersAreRejected(t *testing.T) {
	valid := vectors(t)[0]
	check := func(name string, values ...string) {
		request := valid.request(t)
		request.headers[name] = values
		_, err := verifierAt(t, valid.Headers["cmtp-node"], valid.At).Verify(request.subject, request.headers, request.data)
		if err == nil {
			t.Errorf("accepted %s: %q", name, values)
		}
	}
	for name, value := range valid.Headers {
		check(name)
		check(name, "é")
		check(name, "x", value)
		for length := range len(value) {
			check(name, value[:length])
		}
	}
	check("cmtp-caller", valid.Headers["cmtp-caller"], "x")
	if _, err := verifierAt(t, valid.Headers["cmtp-node"], valid.At).Verify("", nil, nil); err != errUnsigned {
		t.Errorf("without headers: %v", err)
	}
}

func TestOnlyAnEd25519DIDNamesANode(t *testing.T) {
	for _, did := range []string{"", "did:web:node.example", testNode[:55], testNode + "1", testNode[:55] + "0", testNode[:54] + "é",
		strings.Replace(testNode, "z6Mk", "z6LS", 1), "did:key:z" + strings.Repeat("1", 47)} {
		if _, err := NewVerifier(did); err == nil {
			t.Errorf("accepted %q", did)
		}
	}
}

// [RCP-17]
func TestOnlyANewerListOfTheRootReplacesTheKeys(t *testing.T) {
	root, first, second, thief := testKey(0), testKey(1), testKey(2), testKey(3)
	verifier := verifierAt(t, testNode, 1)
	for _, step := range []struct {
		name    string
		headers nats.Header
		want    error
	}{
		{"the first list", signed(first, keyList(root, 0, first)), nil},
		{"another signer's list", signed(thief, keyList(thief, 9, thief)), errForged},
		{"another list with the same number", signed(second, keyList(root, 0, second)), errForged},
		{"a newer list", signed(second, keyList(root, 1, second)), nil},
		{"the replaced key", signed(first, keyList(root, 0, first)), errForged},
		{"the new key with an older list", signed(second, keyList(root, 0, first)), nil},
	} {
		// Several at once, for `go test -race`.
		var group sync.WaitGroup
		for range 4 {
			group.Go(func() {
				if _, err := verifier.Verify("orders", step.headers, nil); err != step.want {
					t.Errorf("%s: got %v, want %v", step.name, err, step.want)
				}
			})
		}
		group.Wait()
	}
}

// testNode is the DID of testKey(0).
const testNode = "did:key:z6MkiTBz1ymuepAQ4HEHYSF1H8quG5GLVVQR3djdX3mDooWp"

func testKey(seed byte) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(bytes.Repeat([]byte{seed}, ed25519.SeedSize))
}

// keyList returns a list of testNode with one layer key.
func keyList(signer ed25519.PrivateKey, number uint64, layer ed25519.PrivateKey) []byte {
	list := binary.BigEndian.AppendUint64(testKey(0).Public().(ed25519.PublicKey), number)
	list = append(append(list, 1, layerUse), layer.Public().(ed25519.PublicKey)...)
	list = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(list, 0), 1<<62-1)
	return append(list, ed25519.Sign(signer, append([]byte("cmtp/0 keys\x00"), list...))...)
}

// signed returns the headers of an empty request on the subject orders.
func signed(key ed25519.PrivateKey, list []byte) nats.Header {
	headers := nats.Header{"cmtp-node": {testNode}, "cmtp-caller": {testNode}, "cmtp-deadline": {"2"}, "x-twice": {"b", "a"}}
	text := "cmtp/0 caller\x00orders\ne3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855\n" +
		"cmtp-caller: " + testNode + "\ncmtp-deadline: 2\ncmtp-node: " + testNode + "\nx-twice: b\nx-twice: a\n"
	headers.Set("cmtp-keys", base64.StdEncoding.EncodeToString(list))
	headers.Set("cmtp-signature", base64.StdEncoding.EncodeToString(ed25519.Sign(key, []byte(text))))
	return headers
}

func verifierAt(t *testing.T, node string, microseconds int64) *Verifier {
	verifier, err := NewVerifier(node)
	must(t, err)
	verifier.now = func() time.Time { return time.UnixMicro(microseconds) }
	return verifier
}

type vector struct {
	Comment, Subject, Payload, Result, Caller, User string
	At                                              int64
	Headers                                         map[string]string
}

func vectors(t *testing.T) []vector {
	text, err := os.ReadFile("../../../cmtp-spec/vectors/caller.json")
	must(t, err)
	var file struct {
		TestGroups []struct {
			Type  string
			Tests []vector
		}
	}
	must(t, json.Unmarshal(text, &file))
	for _, group := range file.TestGroups {
		if group.Type == "caller" && len(group.Tests) > 30 {
			return group.Tests
		}
	}
	t.Fatal("the vectors lack the group caller")
	return nil
}

func (v vector) request(t *testing.T) *request {
	data, err := hex.DecodeString(v.Payload)
	must(t, err)
	headers := nats.Header{}
	for name, value := range v.Headers {
		headers.Set(name, value)
	}
	return &request{subject: v.Subject, headers: headers, data: data}
}

func (v vector) caller(t *testing.T) Caller {
	deadline, err := strconv.ParseInt(v.Headers["cmtp-deadline"], 10, 64)
	must(t, err)
	caller := Caller{Caller: v.Caller + v.User, User: v.User, Deadline: time.UnixMicro(deadline)}
	for name, field := range map[string]*string{"for": &caller.For, "peer": &caller.Peer, "target": &caller.Target, "action": &caller.Action,
		"method": &caller.Method, "query": &caller.Query, "via": &caller.Via, "message-id": &caller.MessageID} {
		*field = v.Headers["cmtp-"+name]
	}
	if groups, ok := v.Headers["cmtp-groups"]; ok {
		must(t, json.Unmarshal([]byte(groups), &caller.Groups))
	}
	return caller
}

// request is a micro.Request that records the code of its error.
type request struct {
	micro.Request
	subject string
	headers nats.Header
	data    []byte
	code    string
}

func (r *request) Subject() string        { return r.subject }
func (r *request) Headers() micro.Headers { return micro.Headers(r.headers) }
func (r *request) Data() []byte           { return r.data }

func (r *request) Error(code, _ string, _ []byte, _ ...micro.RespondOpt) error {
	r.code = code
	return nil
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
