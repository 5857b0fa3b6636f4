package main

import (
	"io"
	"net"
	"strconv"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// recordMethod responds to a client stream with the number of its messages.
	recordMethod = "/test.Points/Record"
	// holdMethod also responds before it reads, so that its caller knows that the call has a slot.
	holdMethod = "/test.Points/Hold"
)

func serve(port string) error {
	listener, err := net.Listen("tcp", "127.0.0.1:"+port)
	if err != nil {
		return err
	}
	return grpc.NewServer(grpc.ForceServerCodec(textCodec{}), grpc.UnknownServiceHandler(count)).Serve(listener)
}

func count(_ any, stream grpc.ServerStream) error {
	if method, _ := grpc.MethodFromServerStream(stream); method == holdMethod {
		if err := stream.SendMsg("holding"); err != nil {
			return err
		}
	}
	for position := 0; ; position++ {
		var message string
		switch err := stream.RecvMsg(&message); {
		case err == io.EOF:
			return stream.SendMsg(strconv.Itoa(position))
		case err != nil:
			return err
		case message != point(position):
			return status.Errorf(codes.DataLoss, "expected %q, got %q", point(position), message)
		}
	}
}
