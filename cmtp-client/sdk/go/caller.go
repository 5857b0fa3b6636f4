// Package cmtp tells a NATS service who calls it through a CMTP node.
//
// It verifies the node's signature on each request, as cmtp-spec/spec/11-nats.md describes. It is not a client, and
// verifies no proofs. Start with [NewVerifier].
package cmtp

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"
)

// Caller is the node's signed statement about a request. A field that does not apply is empty.
type Caller struct {
	// Caller is the caller's DID, or else the same as User.
	Caller string
	// User is the user of the HTTPS listener or of a shared door, such as api_key/dashboard.
	// In an inner call it names the calling API, such as service/shop.
	User string
	// For is the user or the DID that made the outermost call, if this is an inner call.
	For string
	// Groups has the caller's groups. It is nil unless the route lists cmtp-groups in its headers.
	Groups []string
	// Peer is the DID of the node that forwarded the call.
	Peer string
	// Target is the requested target, such as 0xSW:orders:create.
	Target string
	// Action is read or write.
	Action string
	// Method is the HTTP method, if the route has the setting methods.
	Method string
	// Query is the URL's query, still encoded and without the question mark.
	Query string
	// Via goes before the subject of an inner call. It is a secret, so do not log it.
	Via string
	// MessageID is the request's ID, in hexadecimal.
	MessageID string
	// Deadline is the time at which the request expires.
	Deadline time.Time
}

// Verifier accepts only the requests that one node has signed. It is safe for concurrent use.
//
// Use one Verifier for all handlers, because it remembers the node's newest keys.
type Verifier struct {
	node string
	keys layerKeys
	now  func() time.Time
}

// NewVerifier returns a Verifier for the node with this DID, which `cmtpd did` prints.
func NewVerifier(node string) (*Verifier, error) {
	root, ok := keyOf(node)
	if !ok {
		return nil, fmt.Errorf("invalid node %q; expected the DID that `cmtpd did` prints", node)
	}
	return &Verifier{node: node, keys: layerKeys{root: root}, now: time.Now}, nil
}

// RequireCaller wraps the handler of a micro endpoint. A request that fails [Verifier.Verify] gets 403, and never
// reaches the handler.
func (v *Verifier) RequireCaller(handler func(micro.Request, Caller)) micro.Handler {
	return micro.HandlerFunc(func(request micro.Request) {
		caller, err := v.Verify(request.Subject(), nats.Header(request.Headers()), request.Data())
		if err != nil {
			// The service's statistics count a reply that fails.
			_ = request.Error("403", err.Error(), nil)
			return
		}
		handler(request, caller)
	})
}

// Verify returns the caller of any NATS message, or an error if the message is forged, changed or expired.
// The error quotes nothing from the message, so you can send it as the reply.
func (v *Verifier) Verify(subject string, headers nats.Header, data []byte) (Caller, error) {
	if len(headers["cmtp-signature"]) == 0 {
		return Caller{}, errUnsigned
	}
	if headers.Get("cmtp-node") != v.node {
		return Caller{}, errOtherNode
	}
	// [NAT-24] A user's request has cmtp-user in place of cmtp-caller, and the use user.
	use := "caller"
	if len(headers["cmtp-user"]) > 0 {
		use = "user"
	}
	text, ok := signedText(subject, headers, data)
	if !ok {
		return Caller{}, errFormat
	}
	signature := fromBase64(headers.Get("cmtp-signature"))
	now := v.now()
	isSigner := func(key layerKey) bool { return key.isValidAt(now) && hasSigned(key.public, use, text, signature) }
	if !slices.ContainsFunc(v.keys.update(fromBase64(headers.Get("cmtp-keys"))), isSigner) {
		return Caller{}, errForged
	}
	caller, err := callerOf(use, headers)
	if err != nil {
		return Caller{}, err
	}
	if !now.Before(caller.Deadline) {
		return Caller{}, errExpired
	}
	return caller, nil
}

// [NAT-23] The signature covers the subject, the payload's digest and the headers.
func signedText(subject string, headers nats.Header, data []byte) (text []byte, ok bool) {
	lines := []string{subject, fmt.Sprintf("%x", sha256.Sum256(data))}
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		if name == "cmtp-keys" || name == "cmtp-signature" || strings.HasPrefix(name, "Nats-") {
			continue
		}
		for _, value := range headers[name] {
			lines = append(lines, name+": "+value)
		}
	}
	for _, line := range lines {
		// With a line feed in a header, two requests would have the same text.
		if strings.Contains(line, "\n") {
			return nil, false
		}
		text = append(append(text, line...), '\n')
	}
	return text, true
}

func callerOf(use string, headers nats.Header) (Caller, error) {
	value := func(name string) string { return headers.Get("cmtp-" + name) }
	deadline, err := strconv.ParseInt(value("deadline"), 10, 64)
	if err != nil {
		return Caller{}, errFormat
	}
	var groups []string
	if list := value("groups"); list != "" && json.Unmarshal([]byte(list), &groups) != nil {
		return Caller{}, errFormat
	}
	return Caller{
		Caller:    value(use),
		User:      value("user"),
		For:       value("for"),
		Groups:    groups,
		Peer:      value("peer"),
		Target:    value("target"),
		Action:    value("action"),
		Method:    value("method"),
		Query:     value("query"),
		Via:       value("via"),
		MessageID: value("message-id"),
		Deadline:  time.UnixMicro(deadline),
	}, nil
}

// fromBase64 returns no bytes for malformed text, which then fails verification.
func fromBase64(text string) []byte {
	decoded, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil
	}
	return decoded
}

var (
	errUnsigned  = errors.New("the request is not signed; call through the node, on a route without `sign = false`")
	errOtherNode = errors.New("the request is from another node; compare the service's DID for it with `cmtpd did`")
	errFormat    = errors.New("the request's headers are not in the node's format")
	errForged    = errors.New("the signature is not the node's, the request was changed, or the node is older than this package")
	errExpired   = errors.New("the request has expired; check the clocks of the node and the service")
)
