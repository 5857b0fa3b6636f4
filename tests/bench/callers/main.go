// Callers is either an API that responds with 2 kB of JSON, or many callers of such an API, each with its own key.
//
// The API counts its connections and full TLS handshakes, and reports both at /counts. The callers take turns on 64
// connections, print the number of calls, and fail if any call does. With -nats, the API is a NATS service.
// With -http2, it is Go's own server, which offers HTTP/2.
package main

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const inFlight = 64

var connections, handshakes atomic.Int64

func order(number int64) string {
	items := make([]string, 29)
	for position := range items {
		items[position] = fmt.Sprintf(`{"sku":"SKU-%d","title":"Garden chair, model %d","cents":%d}`, 10000+position, 100+position, 1999+position)
	}
	return fmt.Sprintf(`{"number":%d,"items":[%s]}`, number, strings.Join(items, ","))
}

func reply(request *http.Request, body string) string {
	if request.URL.Path == "/counts" {
		return fmt.Sprint(connections.Load(), handshakes.Load())
	}
	return body
}

func serve(connection net.Conn, body string) {
	defer connection.Close()
	connections.Add(1)
	if secure, isSecure := connection.(*tls.Conn); isSecure && secure.Handshake() == nil && !secure.ConnectionState().DidResume {
		handshakes.Add(1)
	}
	reader := bufio.NewReader(connection)
	for {
		request, err := http.ReadRequest(reader)
		if err != nil {
			return
		}
		_, _ = io.Copy(io.Discard, request.Body)
		said := reply(request, body)
		_, _ = fmt.Fprintf(connection, "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: %d\r\n\r\n%s", len(said), said)
		if request.Close {
			return
		}
	}
}

func serveHTTP2(listener net.Listener, cert, key, body string) {
	server := http.Server{
		Handler: http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
			_, _ = io.Copy(io.Discard, request.Body)
			said := reply(request, body)
			response.Header().Set("content-type", "application/json")
			response.Header().Set("content-length", strconv.Itoa(len(said)))
			_, _ = io.WriteString(response, said)
		}),
		TLSConfig: &tls.Config{VerifyConnection: func(state tls.ConnectionState) error {
			connections.Add(1)
			if !state.DidResume {
				handshakes.Add(1)
			}
			return nil
		}},
	}
	log.Fatal(server.ServeTLS(listener, cert, key))
}

func runAPI(address, cert, key string, offersHTTP2 bool) {
	listener := must(net.Listen("tcp", address))
	body := order(7)
	if offersHTTP2 {
		serveHTTP2(listener, cert, key, body)
	}
	if key != "" {
		listener = tls.NewListener(listener, &tls.Config{Certificates: []tls.Certificate{must(tls.LoadX509KeyPair(cert, key))}})
	}
	for {
		go serve(must(listener.Accept()), body)
	}
}

// runService responds on all subjects below `shop`. NATS' protocol is short enough to need no library.
func runService(address string) {
	connection := must(net.Dial("tcp", address))
	reader, writer, body := bufio.NewReaderSize(connection, 1<<16), bufio.NewWriterSize(connection, 1<<16), order(7)
	must(writer.WriteString("CONNECT {\"verbose\":false,\"headers\":true}\r\nSUB shop.> 1\r\n"))
	for {
		if reader.Buffered() == 0 {
			must(0, writer.Flush())
		}
		switch words := strings.Fields(must(reader.ReadString('\n'))); words[0] {
		case "PING":
			must(writer.WriteString("PONG\r\n"))
		case "HMSG":
			must(reader.Discard(must(strconv.Atoi(words[5])) + 2))
			must(fmt.Fprintf(writer, "PUB %s %d\r\n%s\r\n", words[3], len(body), body))
		}
	}
}

func runCallers(address, cert, method string, duration time.Duration, keys []string) {
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost"}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(cert)))
	rest := "\r\n"
	if method == http.MethodPost {
		rest = fmt.Sprintf("content-type: application/json\r\ncontent-length: %d\r\n\r\n%s", len(order(7)), order(7))
	}
	var calls atomic.Int64
	end := time.Now().Add(duration)
	// It returns once the time is over, or the gateway closes the connection.
	send := func() {
		connection := must(tls.Dial("tcp", address, config))
		defer connection.Close()
		reader := bufio.NewReader(connection)
		for time.Now().Before(end) {
			number := int(calls.Add(1))
			path := fmt.Sprintf("/v1/customers/%d/orders/%d", number%1000, end.UnixMilli()%1000000+int64(number))
			must(fmt.Fprintf(connection, "%s %s HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer %s\r\n%s", method, path, keys[number%len(keys)], rest))
			response := must(http.ReadResponse(reader, nil))
			if body := must(io.ReadAll(response.Body)); response.StatusCode != http.StatusOK {
				log.Fatalf("%s: %s", response.Status, body)
			}
			if response.Close {
				return
			}
		}
	}
	var callers sync.WaitGroup
	for range inFlight {
		callers.Go(func() {
			for time.Now().Before(end) {
				send()
			}
		})
	}
	callers.Wait()
	fmt.Println(calls.Load())
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	api := flag.String("api", "", "the address on which the API listens")
	key := flag.String("key", "", "the private key with which the API speaks TLS")
	offersHTTP2 := flag.Bool("http2", false, "whether the API offers HTTP/2, which needs -key")
	nats := flag.String("nats", "", "the address of the NATS server on which the API responds")
	gateway := flag.String("gateway", "", "the address that the callers call, with the API keys in the arguments")
	cert := flag.String("cert", "", "the certificate of the API and of the gateway")
	method := flag.String("method", http.MethodGet, "GET or POST")
	duration := flag.Duration("duration", 2*time.Second, "the duration of the calls")
	flag.Parse()
	if *api != "" {
		runAPI(*api, *cert, *key, *offersHTTP2)
	}
	if *nats != "" {
		runService(*nats)
	}
	runCallers(*gateway, *cert, *method, *duration, flag.Args())
}
