package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
)

const (
	// Only a call that hangs takes this long.
	roundTimeout = 60 * time.Second
	// The messages of a waiting call arrive within this time. The call may wait for 10 seconds.
	holdTime = 500 * time.Millisecond
)

type client struct {
	address   string
	transport credentials.TransportCredentials
	key       string
	messages  int
	streams   int
	holder    string
}

// call runs the rounds, each on a new connection, and fails if any call has failed.
func call(arguments []string) error {
	c := client{transport: insecure.NewCredentials()}
	flags := flag.NewFlagSet("call", flag.ExitOnError)
	rounds := flags.Int("rounds", 30, "number of connections, one after another")
	cert := flags.String("cert", "", "file with the certificate of localhost; without it, there is no TLS")
	flags.StringVar(&c.key, "key", "", "API key")
	flags.IntVar(&c.messages, "messages", 5000, "messages of each call")
	flags.IntVar(&c.streams, "streams", 1, "concurrent calls on each connection")
	flags.StringVar(&c.holder, "holder", "", "connection of a call that holds the user's only slot: same or other")
	err := flags.Parse(arguments)
	if err == nil && *cert != "" {
		c.transport, err = credentials.NewClientTLSFromFile(*cert, "localhost")
	}
	if err != nil {
		return err
	}
	c.address = flags.Arg(0)

	var failures []error
	for range *rounds {
		if err := c.round(); err != nil {
			failures = append(failures, err)
		}
	}
	if len(failures) > 0 {
		return fmt.Errorf("%d of %d rounds FAILED, the first with: %w", len(failures), *rounds, failures[0])
	}
	fmt.Printf("%d rounds passed\n", *rounds)
	return nil
}

func (c client) round() error {
	ctx, cancel := context.WithTimeout(context.Background(), roundTimeout)
	defer cancel()
	if c.key != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+c.key)
	}
	connection, err := c.connect()
	if err != nil {
		return err
	}
	defer connection.Close()

	switch c.holder {
	case "":
		return c.firstError(c.start(ctx, connection))
	case "same":
		return c.waitForSlot(ctx, connection, connection)
	case "other":
		other, err := c.connect()
		if err != nil {
			return err
		}
		defer other.Close()
		return c.waitForSlot(ctx, connection, other)
	}
	return fmt.Errorf("-holder is %q; use same or other", c.holder)
}

func (c client) connect() (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+c.address,
		grpc.WithTransportCredentials(c.transport),
		grpc.WithNoProxy(),
		grpc.WithDisableRetry(),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(textCodec{})))
}

// waitForSlot starts the calls while a call on the connection holding has the user's only slot.
func (c client) waitForSlot(ctx context.Context, connection, holding *grpc.ClientConn) error {
	holder, err := holding.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, holdMethod)
	if err != nil {
		return err
	}
	if err := errors.Join(send(holder, 1), expect(holder, "holding")); err != nil {
		return fmt.Errorf("the holder did not start: %w", err)
	}
	results := c.start(ctx, connection)
	select {
	case err := <-results:
		if err == nil {
			return errors.New("the call did not wait; set the user's concurrency to 1")
		}
		return err
	case <-time.After(holdTime):
	}
	if err := finish(holder, 1); err != nil {
		return fmt.Errorf("the holder did not end: %w", err)
	}
	return c.firstError(results)
}

// start begins the concurrent calls of a round. The channel gets the result of each.
func (c client) start(ctx context.Context, connection *grpc.ClientConn) <-chan error {
	results := make(chan error, c.streams)
	for range c.streams {
		go func() { results <- c.record(ctx, connection) }()
	}
	return results
}

func (c client) firstError(results <-chan error) error {
	for range c.streams {
		if err := <-results; err != nil {
			return err
		}
	}
	return nil
}

func (c client) record(ctx context.Context, connection *grpc.ClientConn) error {
	stream, err := connection.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true}, recordMethod)
	if err != nil {
		return err
	}
	if err := send(stream, c.messages); err != nil {
		return err
	}
	return finish(stream, c.messages)
}

func send(stream grpc.ClientStream, messages int) error {
	for position := range messages {
		err := stream.SendMsg(point(position))
		if err == io.EOF {
			// The call has ended, and RecvMsg returns the reason.
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// finish ends the request, and checks the service's count and the status.
func finish(stream grpc.ClientStream, messages int) error {
	if err := errors.Join(stream.CloseSend(), expect(stream, strconv.Itoa(messages))); err != nil {
		return err
	}
	if err := stream.RecvMsg(new(string)); err != io.EOF {
		return fmt.Errorf("expected the end of the call, got %v", err)
	}
	return nil
}

func expect(stream grpc.ClientStream, expected string) error {
	var response string
	if err := stream.RecvMsg(&response); err != nil {
		return err
	}
	if response != expected {
		return fmt.Errorf("expected the response %q, got %q", expected, response)
	}
	return nil
}
