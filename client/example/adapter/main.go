// Command adapter is an example of an adapter. Its devices are files that something touches: one
// that has not changed for five seconds has lost its heartbeat.
//
//	quorate adapter add files --heartbeat-limit 10s
//	go run ./client/example/adapter 127.0.0.1:7101 files /run/pump-1 /run/pump-2
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"time"

	"quorate/client"
	"quorate/client/adapter"
	quoratev1 "quorate/proto/quorate/v1"
)

const patience = 5 * time.Second

func main() {
	if len(os.Args) < 4 {
		log.Fatal("usage: adapter HOST:PORT NAME FILE…")
	}
	log.Fatal(run(context.Background(), os.Args[1], os.Args[2], os.Args[3:]))
}

func run(ctx context.Context, address, name string, files []string) error {
	group, err := client.Open(ctx, client.Options{Endpoints: []string{address}})
	if err != nil {
		return err
	}
	defer func() { _ = group.Close() }()
	a := adapter.New(group, name, adapter.Options{})
	var devices []*quoratev1.DeviceRegistration
	for _, file := range files {
		// NONE until it has been looked at.
		devices = append(devices, &quoratev1.DeviceRegistration{Id: file, Level: adapter.None})
	}
	if err := a.Register(ctx, devices); err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	go func() { stop(a.Run(ctx)) }()
	for tick := time.Tick(time.Second); ; <-tick {
		for _, file := range files {
			// To say the same again costs a read: only changes enter the group's log.
			if info, missing := os.Stat(file); missing != nil {
				err = a.Report(ctx, adapter.None, file)
			} else if age := time.Since(info.ModTime()); age > patience {
				err = a.Lost(ctx, age, file)
			} else {
				err = a.Report(ctx, adapter.Complete, file)
			}
			if err != nil {
				return errors.Join(err, context.Cause(ctx))
			}
		}
	}
}
