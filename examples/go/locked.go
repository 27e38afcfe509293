// Holds a lock for part of a Go program, through a `quorumlock run` helper process.

package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"syscall"
)

// The helper's child. It succeeds only if it reads a line, so --once-per records only finished work.
const child = "trap '' HUP INT QUIT TERM USR1 USR2; echo held; read -r line"

// Locked runs work under the lock, with options of `quorumlock run` such as --wait=10s. The work's
// context is cancelled when the lock is lost.
//
// It fails if the work does, or if the lock is not acquired or is lost. If --once-per or
// --conflict-exit=0 skipped the work, ran is false and err is nil.
func Locked(resource string, work func(context.Context) error, options ...string) (ran bool, err error) {
	run := append([]string{"run", "--resource=" + resource, "--until-eof", "--grace=0"}, options...)
	helper := exec.Command("quorumlock", append(run, "--", "sh", "-c", child)...)
	helper.Stderr = os.Stderr
	// A session of its own, so that Ctrl-C is for this program to handle.
	helper.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	input, err := helper.StdinPipe()
	if err != nil {
		return false, err
	}
	output, err := helper.StdoutPipe()
	if err != nil {
		return false, err
	}
	if err := helper.Start(); err != nil {
		return false, err
	}

	reply := bufio.NewReader(output)
	if line, _ := reply.ReadString('\n'); line != "held\n" {
		input.Close()
		if err := helper.Wait(); err != nil {
			return false, fmt.Errorf("%s was not acquired: %w", resource, err)
		}
		return false, nil
	}

	held, cancel := context.WithCancel(context.Background())
	go func() {
		reply.ReadByte() // returns when the helper exits
		cancel()
	}()
	defer func() { // also when the work panics
		input.Close()
		<-held.Done()
		if ended := helper.Wait(); err == nil && ended != nil {
			err = fmt.Errorf("the lock on %s was lost: %w", resource, ended)
		}
	}()
	if err := work(held); err != nil {
		return true, err
	}
	fmt.Fprintln(input, "done") // fails if the helper has exited, and its status says why
	return true, nil
}
