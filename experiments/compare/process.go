package main

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// processes are the members of both clusters.
type processes struct {
	commands []*exec.Cmd
	ended    sync.WaitGroup
}

// start runs a program until stop is called, and returns its process ID.
func (p *processes) start(log, program string, arguments ...string) (int, error) {
	output, err := os.Create(log)
	if err != nil {
		return 0, err
	}
	defer output.Close()
	command := exec.Command(program, arguments...)
	command.Stdout, command.Stderr = output, output
	if err := command.Start(); err != nil {
		return 0, err
	}
	p.commands = append(p.commands, command)
	p.ended.Go(func() { _ = command.Wait() }) // a member that ends too early has no usage
	return command.Process.Pid, nil
}

func (p *processes) stop() {
	for _, command := range p.commands {
		_ = command.Process.Signal(syscall.SIGTERM)
	}
	kill := time.AfterFunc(15*time.Second, func() {
		for _, command := range p.commands {
			_ = command.Process.Kill()
		}
	})
	p.ended.Wait()
	kill.Stop()
}

// usage contains the resources that all members of a cluster have used since they were started.
type usage struct {
	cpuSeconds         float64
	residentBytes      float64 // resident bytes at this moment
	deviceWrittenBytes float64 // bytes that any process has written to the members' block device
}

func (u usage) since(before usage) usage {
	return usage{u.cpuSeconds - before.cpuSeconds, u.residentBytes, u.deviceWrittenBytes - before.deviceWrittenBytes}
}

// usage returns the resources that the members have used so far. It reads /proc, which is only available on Linux.
func (c *cluster) usage() (usage, error) {
	var sum usage
	for _, pid := range c.pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			return sum, fmt.Errorf("a member of %s has ended: %w", c.name, err)
		}
		// The name of the program is in parentheses and may contain spaces.
		fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
		if len(fields) < 13 {
			return sum, fmt.Errorf("/proc/%d/stat has only %d fields", pid, len(fields))
		}
		const ticks = 100 // per second, for each architecture
		sum.cpuSeconds += (parseNumber(fields[11]) + parseNumber(fields[12])) / ticks
		sum.residentBytes += parseNumber(readField(fmt.Sprintf("/proc/%d/status", pid), "VmRSS")) * 1024
	}
	sum.deviceWrittenBytes = diskBytesWritten(c.dir)
	return sum, nil
}

// diskBytesWritten returns the number of bytes that the disk of a directory has written since the machine was started.
// We can't use write_bytes in /proc/PID/io: since Linux 6.16, a small write to ext4 may count there as hundreds of KiB.
func diskBytesWritten(dir string) float64 {
	var stat unix.Stat_t
	if err := unix.Stat(dir, &stat); err != nil {
		return math.NaN()
	}
	device := uint64(stat.Dev) //nolint:unconvert // other systems have other types
	data, _ := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(device), unix.Minor(device)))
	fields := strings.Fields(string(data))
	if len(fields) < 7 {
		return math.NaN() // not a file system on a block device
	}
	return parseNumber(fields[6]) * 512
}

// readField returns the value of a line "name: value", or nothing.
func readField(file, name string) string {
	data, _ := os.ReadFile(file)
	for line := range strings.Lines(string(data)) {
		if key, value, found := strings.Cut(line, ":"); found && strings.TrimSpace(key) == name {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// parseNumber parses a number that may have a unit.
func parseNumber(text string) float64 {
	text, _, _ = strings.Cut(text, " ")
	value, _ := strconv.ParseFloat(text, 64)
	return value
}
