// Starts the image with Go's Kafka module.
package main

import (
	"context"
	"log"
	"os"
	"os/exec"

	"github.com/testcontainers/testcontainers-go/modules/kafka"
	"github.com/testcontainers/testcontainers-go/network"
)

func main() {
	ctx := context.Background()
	container, err := kafka.Run(ctx, os.Getenv("IMAGE"), network.WithNetworkName(nil, os.Getenv("NETWORK")))
	must(err)
	brokers, err := container.Brokers(ctx)
	must(err)
	check := exec.Command(os.Getenv("CHECK"), "Go", brokers[0])
	check.Stdout, check.Stderr = os.Stdout, os.Stderr
	must(check.Run())
	must(container.Terminate(ctx))
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
