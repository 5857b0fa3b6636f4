package cmtp

import (
	"bytes"
	"crypto/ed25519"
	"encoding/binary"
	"math/big"
	"slices"
	"strings"
	"sync"
	"time"
)

// layerKeys has the layer keys in the newest key list that a node has sent. See cmtp-spec/spec/13-receipts.md.
type layerKeys struct {
	root ed25519.PublicKey

	mutex   sync.Mutex
	hasList bool
	number  uint64
	// A new list replaces this slice, so callers may read it without the mutex.
	keys []layerKey
}

// update returns the keys of the newest list, which may be this one.
func (l *layerKeys) update(list []byte) []layerKey {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	end := len(list) - ed25519.SignatureSize
	if end < headBytes || (end-headBytes)%rowBytes != 0 || !bytes.HasPrefix(list, l.root) {
		return l.keys
	}
	// [RCP-17] A list is adopted if it is newer, and the root key has signed it.
	number := binary.BigEndian.Uint64(list[32:])
	if (l.hasList && number <= l.number) || !hasSigned(l.root, "keys", list[:end], list[end:]) {
		return l.keys
	}
	l.hasList, l.number, l.keys = true, number, nil
	for row := range slices.Chunk(list[headBytes:end], rowBytes) {
		if row[0] == layerUse {
			l.keys = append(l.keys, layerKey{row[1:33], binary.BigEndian.Uint64(row[33:]), binary.BigEndian.Uint64(row[41:])})
		}
	}
	return l.keys
}

type layerKey struct {
	public ed25519.PublicKey
	// Microseconds since 1970.
	start, end uint64
}

func (k layerKey) isValidAt(now time.Time) bool {
	at := uint64(now.UnixMicro())
	return k.start <= at && at < k.end
}

func hasSigned(key ed25519.PublicKey, use string, payload, signature []byte) bool {
	return ed25519.Verify(key, append([]byte("cmtp/0 "+use+"\x00"), payload...), signature)
}

// keyOf returns the Ed25519 key in a did:key.
func keyOf(did string) (key ed25519.PublicKey, ok bool) {
	digits, ok := strings.CutPrefix(did, "did:key:z")
	if !ok || len(digits) != didDigits {
		return nil, false
	}
	number := new(big.Int)
	for _, letter := range digits {
		digit := strings.IndexRune(base58, letter)
		if digit < 0 {
			return nil, false
		}
		number.Mul(number, big.NewInt(58)).Add(number, big.NewInt(int64(digit)))
	}
	key, ok = bytes.CutPrefix(number.Bytes(), []byte{0xed, 0x01})
	return key, ok && len(key) == ed25519.PublicKeySize
}

const (
	base58    = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"
	didDigits = 47
	// The root key, the list's number and its count of rows.
	headBytes = 32 + 8 + 1
	// A use, a key, and the start and end of its validity.
	rowBytes = 1 + 32 + 8 + 8
	layerUse = 3
)
