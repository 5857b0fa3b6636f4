// A gRPC service and its client, for streams of many short messages. tests/bench/grpc_go.py runs both.
//
//	grpc-go serve PORT
//	grpc-go call [OPTION…] ADDRESS
//
// grpc-go sends each message in a DATA frame of its own, and does not wait for the server.
package main

import (
	"fmt"
	"log"
	"os"
)

func main() {
	log.SetFlags(0)
	var err error
	switch {
	case len(os.Args) == 3 && os.Args[1] == "serve":
		err = serve(os.Args[2])
	case len(os.Args) > 2 && os.Args[1] == "call":
		err = call(os.Args[2:])
	default:
		log.Fatal("usage: grpc-go serve PORT | grpc-go call [OPTION…] ADDRESS")
	}
	if err != nil {
		log.Fatal(err)
	}
}

// textCodec sends a string as it is, so that no code is generated.
type textCodec struct{}

func (textCodec) Name() string { return "text" }

func (textCodec) Marshal(message any) ([]byte, error) { return []byte(message.(string)), nil }

func (textCodec) Unmarshal(data []byte, message any) error {
	*message.(*string) = string(data)
	return nil
}

// point returns the message at a position of a stream. It has 22 bytes with gRPC's prefix.
func point(position int) string {
	return fmt.Sprintf("point %011d", position)
}
