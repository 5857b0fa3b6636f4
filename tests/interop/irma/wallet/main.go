// Command wallet is a Yivi app without a screen, built on irmago's own client.
//
//	wallet DIRECTORY SCHEMES QR-CONTENT
//
// It approves every request that its credentials can satisfy, and prints a text that it signs.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/privacybydesign/irmago/client/clientsettings"
	"github.com/privacybydesign/irmago/eudi/credentials/sdjwtvc"
	"github.com/privacybydesign/irmago/eudi/sdjwt"
	"github.com/privacybydesign/irmago/internal/clientstorage"
	"github.com/privacybydesign/irmago/internal/crypto/encryption"
	"github.com/privacybydesign/irmago/irma"
	"github.com/privacybydesign/irmago/irma/irmaclient"
)

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: wallet DIRECTORY SCHEMES QR-CONTENT")
	}
	user := &user{result: make(chan error, 1)}
	client, err := open(os.Args[1], os.Args[2], user)
	if err != nil {
		log.Fatal(err)
	}
	client.NewSession(os.Args[3], user)
	if err := <-user.result; err != nil {
		awaitCancellation(os.Args[3])
		log.Fatal(err)
	}
}

// awaitCancellation waits until the server knows that the session is over. The client tells it in
// the background.
func awaitCancellation(content string) {
	var pointer irma.Qr
	if json.Unmarshal([]byte(content), &pointer) != nil {
		return
	}
	server, status := irma.NewHTTPTransport(pointer.URL, false), ""
	for server.Get("status", &status) == nil && strings.Contains(status, "CONNECTED") {
		time.Sleep(50 * time.Millisecond)
	}
}

func open(directory, schemes string, handler irmaclient.ClientHandler) (*irmaclient.IrmaClient, error) {
	if err := os.MkdirAll(directory, 0o700); err != nil {
		return nil, err
	}
	config, err := irma.NewConfiguration(
		filepath.Join(directory, "schemes"),
		irma.ConfigurationOptions{Assets: schemes, IgnorePrivateKeys: true},
	)
	if err != nil {
		return nil, err
	}
	storage := clientstorage.NewStorage(directory, encryption.NewAESEncryptionMiddleware([32]byte{}))
	if err := storage.Open(); err != nil {
		return nil, err
	}
	// The higher-level client package needs cgo and SQLCipher.
	client, err := irmaclient.NewIrmaClient(
		config,
		handler,
		nil,
		irmaclient.NewIrmaStorage(storage, config),
		sdjwtvc.SdJwtVcVerificationContext{},
		irmaclient.NewBboltSdJwtVcStorage(storage),
		sdjwt.NewDefaultKeyBinderWithInMemoryStorage(),
	)
	if err != nil {
		return nil, err
	}
	// Developer mode allows servers without TLS.
	client.SetPreferences(clientsettings.Preferences{DeveloperMode: true})
	return client, nil
}

// user responds to the wallet's prompts. The embedded interfaces cover keyshare and pairing prompts,
// which the demo scheme never causes.
type user struct {
	irmaclient.ClientHandler
	irmaclient.Handler
	result chan error
}

type candidates = [][]irmaclient.DisclosureCandidates

// approve picks the first usable option for each requested item, and declines if there is none.
func approve(items candidates, respond irmaclient.PermissionHandler) {
	var choice irma.DisclosureChoice
items:
	for _, options := range items {
		for _, option := range options {
			if attributes, err := option.Choose(); err == nil {
				choice.Attributes = append(choice.Attributes, attributes)
				continue items
			}
		}
		respond(false, nil)
		return
	}
	respond(true, &choice)
}

func (*user) RequestIssuancePermission(_ *irma.IssuanceRequest, _ bool, items candidates, _ *irma.RequestorInfo, respond irmaclient.PermissionHandler) {
	approve(items, respond)
}

func (*user) RequestVerificationPermission(_ *irma.DisclosureRequest, _ bool, items candidates, _ *irma.RequestorInfo, respond irmaclient.PermissionHandler) {
	approve(items, respond)
}

func (*user) RequestSignaturePermission(request *irma.SignatureRequest, _ bool, items candidates, _ *irma.RequestorInfo, respond irmaclient.PermissionHandler) {
	fmt.Println(request.Message)
	approve(items, respond)
}

func (u *user) Success(string)                            { u.result <- nil }
func (u *user) Cancelled()                                { u.result <- errors.New("declined") }
func (u *user) Failure(err *irma.SessionError)            { u.result <- err }
func (*user) ReportError(err error)                       { log.Print(err) }
func (*user) StatusUpdate(irma.Action, irma.ClientStatus) {}
func (*user) UpdateAttributes()                           {}
func (*user) UpdateConfiguration(*irma.IrmaIdentifierSet) {}
