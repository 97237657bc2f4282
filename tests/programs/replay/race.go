// SPDX-License-Identifier: GPL-2.0-or-later
// Goroutines lose updates, while the garbage collector runs.
package main

import (
	"crypto/rand"
	"fmt"
	"os"
	"sync"
	"time"
)

func main() {
	count, order, kept := 0, map[int]bool{}, make(chan []byte, 4000)
	var group sync.WaitGroup
	for name := range 4 {
		order[name] = true
		group.Add(1)
		go func() {
			defer group.Done()
			for range 1000 {
				seen := count
				os.Stat("/")
				kept <- make([]byte, 4096)
				count = seen + 1
			}
		}()
	}
	group.Wait()
	for name := range order {
		fmt.Print(name)
	}
	fmt.Println("", count, rand.Text(), time.Now().UnixNano())
}
