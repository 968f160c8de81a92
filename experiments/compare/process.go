package main

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// member is a member of a cluster, which may be restarted.
type member struct {
	commandLine []string
	logPath     string
	command     *exec.Cmd // nil unless it was started and not stopped
}

// start starts a member at its site.
func (c *cluster) start(index int) error {
	m := c.members[index]
	output, err := os.OpenFile(m.logPath, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer output.Close()
	command := exec.Command(m.commandLine[0], m.commandLine[1:]...)
	command.Stdout, command.Stderr = output, output
	if err := c.network.do(index, command.Start); err != nil {
		return err
	}
	m.command = command
	return nil
}

// startNew starts one more member.
func (c *cluster) startNew(commandLine ...string) error {
	logPath := filepath.Join(c.dir, fmt.Sprintf("%s%d.log", c.name, len(c.members)+1))
	c.members = append(c.members, &member{commandLine: commandLine, logPath: logPath})
	return c.start(len(c.members) - 1)
}

func (m *member) kill() {
	if m.command != nil {
		_ = m.command.Process.Kill() // it may have ended already
		_ = m.command.Wait()
		m.command = nil
	}
}

func (c *cluster) close() {
	for _, m := range c.members {
		m.kill()
	}
}

// memoryBytes returns a field of the status of the process, such as VmRSS.
func (m *member) memoryBytes(field string) float64 {
	return parseNumber(readField(fmt.Sprintf("/proc/%d/status", m.command.Process.Pid), field)) * 1024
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
	for _, m := range c.members {
		pid := m.command.Process.Pid
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			return sum, err
		}
		// The name of the program is in parentheses and may contain spaces.
		fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
		if len(fields) < 13 {
			return sum, fmt.Errorf("/proc/%d/stat has only %d fields", pid, len(fields))
		}
		if fields[0] == "Z" {
			return sum, fmt.Errorf("a member of %s has ended", c.name)
		}
		const ticks = 100 // /proc counts CPU time in 1/100 s on all architectures
		sum.cpuSeconds += (parseNumber(fields[11]) + parseNumber(fields[12])) / ticks
		sum.residentBytes += m.memoryBytes("VmRSS")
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
