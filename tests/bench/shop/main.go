// Shop is both a shop's API and its callers. It fills a node with varied JSON calls, which depend only on their number.
//
// Three calls have the rare order, one of them only in gzip, and three others are the rare user's. It prints the
// values to search for as JSON.
package main

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
)

const (
	inFlight = 64
	// All other orders have even numbers.
	rareOrder  = 47110815
	firstOrder = 44000000
	customers  = 500000
)

var syllables = strings.Fields("ba be bo da de di fa fe ga go ha ja ka ki ko la le li lo lu ma me mi mo na ne no pa pe ra re ri ro sa se si ta te to va ve vi wa ze al an ar el en er in on or ul")

type source struct{ *rand.Rand }

func seeded(kind, number int) source {
	return source{rand.New(rand.NewPCG(uint64(kind), uint64(number)))}
}

// popular returns a number below limit, and more often a small one.
func (r source) popular(limit int) int {
	return int(math.Pow(r.Float64(), 3) * float64(limit))
}

func (r source) uuid() string {
	high, low := r.Uint64(), r.Uint64()
	return fmt.Sprintf("%08x-%04x-4%03x-a%03x-%012x", high>>32, high>>16&0xffff, high&0xfff, low>>52, low&(1<<48-1))
}

func (r source) word() string {
	letters := seeded(0, r.popular(30000))
	word := ""
	for range 2 + letters.IntN(3) {
		word += syllables[letters.IntN(len(syllables))]
	}
	return word
}

// customer returns its JSON and its email address. An odd number is the rare order's.
func customer(number int) (string, string) {
	r := seeded(1, number)
	given, family := r.word(), r.word()
	email := fmt.Sprintf("%s.%s%d@%s.example", given, family, number%1000, r.word())
	return fmt.Sprintf(`{"id":%q,"name":"%s %sö","email":%q,"street":"%d %s Lane","postcode":"%05d","town":%q}`,
		r.uuid(), given, family, email, 1+r.IntN(200), r.word(), r.IntN(100000), r.word()), email
}

func product(number int) string {
	r := seeded(2, number)
	return fmt.Sprintf(`{"sku":"SKU-%d","title":"%s %s","cents":%d}`, 10000+number, r.word(), r.word(), 99+r.IntN(20000))
}

func customerOf(order int) int {
	return seeded(3, order).IntN(customers)*2 + order%2
}

func order(number int) string {
	r := seeded(4, number)
	id := r.uuid()
	var items []string
	for range 1 + r.IntN(4) {
		items = append(items, product(r.popular(4000)))
	}
	buyer, _ := customer(customerOf(number))
	return fmt.Sprintf(`{"number":"ORD-%d","id":%q,"placed":%d,"tracking":"%X","customer":%s,"items":[%s]}`,
		number, id, 1600000000+3*number, r.Uint32(), buyer, strings.Join(items, ","))
}

// respond returns the status, the type and the body for a request. The header x-order selects the data.
func respond(request *http.Request) (int, string, string) {
	number, _ := strconv.Atoi(request.Header.Get("x-order"))
	number = ^number
	const asJSON = "application/json"
	switch path := request.URL.Path; {
	case request.Method == http.MethodPost:
		return http.StatusCreated, asJSON, order(number)
	case strings.HasSuffix(path, "/invoice"):
		return http.StatusOK, "application/pdf", "%PDF-1.7 " + strings.Repeat("\x00\xff", 1500)
	case strings.HasPrefix(path, "/v1/orders/"):
		return http.StatusOK, asJSON, order(number)
	case path == "/v1/orders":
		var page []string
		for offset := range 10 {
			page = append(page, order(number+2*offset))
		}
		return http.StatusOK, asJSON, "[" + strings.Join(page, ",") + "]"
	case path == "/v1/customers":
		buyer, _ := customer(customerOf(number))
		return http.StatusOK, asJSON, buyer
	case strings.HasPrefix(path, "/v1/products/"):
		return http.StatusOK, asJSON, product(number % 4000)
	default:
		return http.StatusNotFound, asJSON, `{"error":"not found"}`
	}
}

func serve(connection net.Conn) {
	defer connection.Close()
	reader := bufio.NewReader(connection)
	var packed bytes.Buffer
	packer, _ := gzip.NewWriterLevel(&packed, gzip.BestSpeed)
	for {
		request, err := http.ReadRequest(reader)
		if err != nil {
			return
		}
		_, _ = io.Copy(io.Discard, request.Body)
		status, kind, body := respond(request)
		head := fmt.Sprintf("HTTP/1.1 %d \r\ncontent-type: %s\r\netag: \"%016x\"\r\n", status, kind, rand.Uint64())
		if request.Header.Get("accept-encoding") == "gzip" {
			packed.Reset()
			packer.Reset(&packed)
			_, _ = io.WriteString(packer, body)
			_ = packer.Close()
			head, body = head+"content-encoding: gzip\r\n", packed.String()
		}
		_, _ = fmt.Fprintf(connection, "%scontent-length: %d\r\n\r\n%s", head, len(body), body)
	}
}

// call returns the bytes of a request, and whether its response is a PDF file.
func call(position, calls int, keys []string) (string, bool) {
	r := seeded(5, position)
	key := keys[1+r.IntN(len(keys)-1)]
	number := firstOrder + 2*r.popular(3000000)
	kind, isPacked := r.IntN(2000), r.IntN(10) < 3
	switch position {
	case calls / 100:
		number, kind, isPacked = rareOrder, 0, true
	case calls * 2 / 5, calls * 4 / 5:
		number, kind = rareOrder, 400
	case calls / 50, calls / 2, calls * 9 / 10:
		key = keys[0]
	}
	line, body := "GET /v1/payments/"+r.uuid(), ""
	switch {
	case kind < 400:
		line, body = "POST /v1/orders", fmt.Sprintf(`{"basket":%q,"items":[%s]}`, r.uuid(), product(r.popular(4000)))
	case kind < 1400:
		line = fmt.Sprintf("GET /v1/orders/ORD-%d", number)
	case kind < 1640:
		_, email := customer(customerOf(number))
		line = "GET /v1/customers?email=" + url.QueryEscape(email)
	case kind < 1880:
		line = fmt.Sprintf("GET /v1/products/SKU-%d", 10000+number%4000)
	case kind < 1940:
		line = "GET /v1/orders?limit=10"
	case kind == 1999:
		line, isPacked = fmt.Sprintf("GET /v1/orders/ORD-%d/invoice", number), false
	}
	// Inverted, the number is no further match.
	head := fmt.Sprintf("%s HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer %s\r\nx-order: %d\r\n", line, key, ^number)
	head += fmt.Sprintf("user-agent: shop/2.%d\r\naccept: application/json\r\nx-request-id: %s\r\n", r.IntN(8), r.uuid())
	if isPacked {
		head += "accept-encoding: gzip\r\n"
	}
	if body != "" {
		head += fmt.Sprintf("content-type: application/json\r\ncontent-length: %d\r\n", len(body))
	}
	return head + "\r\n" + body, kind == 1999
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	api := flag.String("api", "", "the address on which the API listens")
	node := flag.String("node", "", "the address of the node's HTTPS listener")
	cert := flag.String("cert", "", "the node's certificate")
	calls := flag.Int("calls", 100000, "the number of calls")
	flag.Parse()
	// The first API key is the rare user's.
	keys := flag.Args()
	listener := must(net.Listen("tcp", *api))
	go func() {
		for {
			go serve(must(listener.Accept()))
		}
	}()
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost"}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(*cert)))
	var next, files atomic.Int64
	// It returns whether calls are left, once the node has closed the connection.
	send := func() bool {
		connection := must(tls.Dial("tcp", *node, config))
		defer connection.Close()
		reader := bufio.NewReader(connection)
		for position := int(next.Add(1)); position <= *calls; position = int(next.Add(1)) {
			request, isFile := call(position, *calls, keys)
			must(io.WriteString(connection, request))
			response := must(http.ReadResponse(reader, nil))
			body := must(io.ReadAll(response.Body))
			if response.StatusCode > http.StatusCreated && response.StatusCode != http.StatusNotFound {
				log.Fatalf("%s: %s", response.Status, body)
			}
			if isFile {
				files.Add(1)
			}
			if response.Close {
				return true
			}
		}
		return false
	}
	var callers sync.WaitGroup
	for range inFlight {
		callers.Go(func() {
			for send() {
			}
		})
	}
	callers.Wait()
	_, email := customer(customerOf(rareOrder))
	rare := map[string]any{
		"order": fmt.Sprint("ORD-", rareOrder), "absent": fmt.Sprint("ORD-", rareOrder+2),
		"email": email, "uuid": seeded(4, rareOrder).uuid(), "files": files.Load(),
	}
	fmt.Println(string(must(json.Marshal(rare))))
}
