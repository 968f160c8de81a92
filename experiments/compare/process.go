package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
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
	line := m.commandLine
	if c.syncDelay > 0 {
		// With -D, the member stays our child. With the filter, other system calls keep their speed.
		const syncs = "fsync,fdatasync,msync"
		line = append([]string{
			"strace", "-D", "-f", "--seccomp-bpf", "-qq", "-o", os.DevNull, "-e", "trace=" + syncs, "-e", "signal=none",
			"-e", fmt.Sprintf("inject=%s:delay_exit=%d", syncs, c.syncDelay.Microseconds()),
		}, line...)
	}
	command := exec.Command(line[0], line[1:]...)
	command.Stdout, command.Stderr = output, output
	if err := c.network.do(index, command.Start); err != nil {
		return err
	}
	m.command = command
	return nil
}

// startNew starts one more member.
func (c *cluster) startNew(commandLine ...string) error {
	logPath := filepath.Join(c.dir, fmt.Sprintf("member%d.log", len(c.members)+1))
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

// usage contains the resources of a cluster.
type usage struct {
	cpuSeconds    float64 // of all members, since they were started
	residentBytes float64 // of the mean member, at this moment
}

// usage returns the resources that the members have used so far. It reads /proc, which is only available on Linux.
func (c *cluster) usage() (usage, error) {
	var sum usage
	for _, m := range c.members {
		// Each thread has its time in nanoseconds. That of the process only counts hundredths of a second.
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", m.command.Process.Pid))
		for _, thread := range threads {
			stat, _ := os.ReadFile(thread) // the thread may have ended
			sum.cpuSeconds += parseNumber(string(stat)) / 1e9
		}
		resident := m.memoryBytes("VmRSS")
		if resident == 0 {
			return sum, fmt.Errorf("a member of %s has ended", c.name)
		}
		sum.residentBytes += resident / float64(len(c.members))
	}
	return sum, nil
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
