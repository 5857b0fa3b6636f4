// The service orders takes an order, and calls stock and billing through the node. See docs/quic/nats-system.md.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"cmtp"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/micro"
)

type shop struct {
	nats *nats.Conn
	// By idempotency key. An endpoint serves one request at a time, so this needs no lock.
	orders map[string]*order
}

type order struct {
	number  int
	request []byte
	// Nil until the order is complete.
	reply []byte
}

func (s *shop) create(request micro.Request, call cmtp.Caller) {
	key := request.Headers().Get("idempotency-key")
	if key == "" {
		request.Error("400", "send the header Idempotency-Key", nil)
		return
	}
	if s.orders[key] == nil {
		s.orders[key] = &order{number: len(s.orders) + 1, request: request.Data()}
	}
	order := s.orders[key]
	if !bytes.Equal(order.request, request.Data()) {
		request.Error("422", "another order has this Idempotency-Key", nil)
		return
	}
	if order.reply == nil {
		if failure := s.fulfill(order, call, key); failure != nil {
			request.Error(failure.code, failure.text, nil)
			return
		}
	}
	request.Respond(order.reply, micro.WithHeaders(micro.Headers{"Content-Type": {"application/json"}}))
}

func (s *shop) fulfill(order *order, call cmtp.Caller, key string) *failure {
	price, failure := s.inner(call, "stock.reserve", key, order.request)
	if failure != nil {
		return failure
	}
	if _, failure := s.inner(call, "billing.charge", key, price); failure != nil {
		return failure
	}
	order.reply, _ = json.Marshal(map[string]any{"order": order.number, "status": "paid"})
	s.nats.Publish(eventsOf(call), order.reply)
	return nil
}

// failure is a micro error for the customer.
type failure struct{ code, text string }

// inner makes an inner call, and returns the body of its reply.
func (s *shop) inner(call cmtp.Caller, subject, key string, body []byte) ([]byte, *failure) {
	message := nats.NewMsg(call.Via + subject)
	message.Header.Set("idempotency-key", key)
	message.Data = body
	reply, err := s.nats.RequestMsg(message, time.Until(call.Deadline))
	// After such an error, this call or an earlier one may have had an effect.
	if err != nil || strings.HasPrefix(reply.Header.Get(micro.ErrorCodeHeader), "5") {
		return nil, &failure{"500", "the order is not complete; send it again with the same key"}
	}
	if code := reply.Header.Get(micro.ErrorCodeHeader); code != "" {
		return nil, &failure{code, "the order failed: " + reply.Header.Get(micro.ErrorHeader)}
	}
	return reply.Data, nil
}

// watch streams the caller's own events.
func (s *shop) watch(request micro.Request, call cmtp.Caller) {
	events, err := s.nats.SubscribeSync(eventsOf(call))
	if err != nil {
		request.Error("503", "no events are available", nil)
		return
	}
	go func() {
		defer events.Unsubscribe()
		chunk := []byte("the watch is ready")
		for count := 1; s.send(request, chunk); count++ {
			// The node cuts a stream that is silent for 30 seconds, so end it before that.
			event, err := events.NextMsg(25 * time.Second)
			if err != nil {
				end := nats.NewMsg(request.Reply())
				end.Header.Set("cmtp-chunks", strconv.Itoa(count))
				s.nats.PublishMsg(end)
				return
			}
			chunk = event.Data
		}
	}()
}

// send waits until the node has room for a chunk. It returns false if the stream is over.
func (s *shop) send(request micro.Request, chunk []byte) bool {
	reply, err := s.nats.Request(request.Reply(), chunk, 2*time.Minute)
	return err == nil && reply.Header.Get(micro.ErrorCodeHeader) == ""
}

// eventsOf returns the subject of a caller's events. Hexadecimal keeps dots and wildcards out of it.
func eventsOf(call cmtp.Caller) string {
	return fmt.Sprintf("events.%x", call.Caller)
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: orders NODE-DID")
	}
	signed, err := cmtp.NewVerifier(os.Args[1])
	check(err)
	client, err := nats.Connect("nats://orders:demo@127.0.0.1:4222", nats.CustomInboxPrefix("_INBOX_orders"))
	check(err)
	service, err := micro.AddService(client, micro.Config{Name: "orders", Version: "1.0.0"})
	check(err)
	s := &shop{nats: client, orders: map[string]*order{}}
	group := service.AddGroup("orders")
	check(errors.Join(
		group.AddEndpoint("create", signed.RequireCaller(s.create)),
		group.AddEndpoint("watch", signed.RequireCaller(s.watch)),
		client.Flush(),
	))
	fmt.Println("orders is ready")
	select {}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
