// Sends an invoice under a lock. Needs `quorumlock` on the PATH, and QUORUMLOCK_MASTERS.

package main

import (
	"context"
	"fmt"
	"log"
)

func main() {
	send := func(held context.Context) error {
		fmt.Println("sent under the lock")
		return nil
	}
	if _, err := Locked("invoice:4821", send, "--wait=10s"); err != nil {
		log.Fatal(err)
	}
}
