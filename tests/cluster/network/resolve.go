// "resolve NAME" prints the addresses that Go's own resolver finds, as task.c does for the C library.
package main

import (
	"fmt"
	"log"
	"net"
	"os"
)

func main() {
	addresses, err := net.LookupHost(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	for _, address := range addresses {
		fmt.Println(address)
	}
}
