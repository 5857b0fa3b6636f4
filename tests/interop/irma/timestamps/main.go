// Command timestamps is an Atum timestamp server. An IRMA signature needs one, and the demo scheme's
// is on the internet.
//
//	timestamps ADDRESS
package main

import (
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/bwesterb/go-atum"
	"github.com/bwesterb/go-atum/stamper"
)

type server struct {
	url string
	key ed25519.PrivateKey
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: timestamps ADDRESS")
	}
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		log.Fatal(err)
	}
	s := server{url: "http://" + os.Args[1] + "/", key: key}
	http.HandleFunc("POST /", s.stamp)
	http.HandleFunc("GET /checkPublicKey", s.checkKey)
	log.Fatal(http.ListenAndServe(os.Args[1], nil))
}

func (s server) public() ed25519.PublicKey {
	return s.key.Public().(ed25519.PublicKey)
}

func (s server) stamp(w http.ResponseWriter, r *http.Request) {
	var request atum.Request
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	stamp := stamper.CreateEd25519Timestamp(s.key, s.public(), time.Now().Unix(), request.Nonce)
	stamp.ServerUrl = s.url
	respond(w, atum.Response{Stamp: &stamp})
}

func (s server) checkKey(w http.ResponseWriter, r *http.Request) {
	respond(w, atum.PublicKeyCheckResponse{
		Trusted: r.URL.Query().Get("pk") == hex.EncodeToString(s.public()),
		Expires: time.Now().Add(time.Minute),
	})
}

func respond(w http.ResponseWriter, body any) {
	if err := json.NewEncoder(w).Encode(body); err != nil {
		log.Print(err)
	}
}
