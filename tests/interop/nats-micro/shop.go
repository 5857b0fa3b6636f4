// The sample shop of docs/quic/nats-services.md in Go.
package main

import (
	"encoding/json"
	"fmt"
	"log"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"
)

func create(request micro.Request) {
	var order struct{ Qty int }
	if err := json.Unmarshal(request.Data(), &order); err != nil {
		request.Error("400", "expected an order", nil)
	} else if order.Qty > 5 {
		request.Error("409", "out of stock", []byte(`{"left": 5}`))
	} else {
		request.Respond(fmt.Appendf(nil, `{"qty": %d, "status": "accepted"}`, order.Qty))
	}
}

func main() {
	client, err := nats.Connect("nats://127.0.0.1:4222")
	if err != nil {
		log.Fatal(err)
	}
	endpoint := &micro.EndpointConfig{Subject: "shop.orders.create", Handler: micro.HandlerFunc(create)}
	if _, err := micro.AddService(client, micro.Config{Name: "shop", Version: "1.0.0", Endpoint: endpoint}); err != nil {
		log.Fatal(err)
	}
	client.Flush()
	fmt.Println("shop is ready")
	select {}
}
