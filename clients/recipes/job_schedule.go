package recipes

import (
	"errors"
	"fmt"
	"strings"
	"time"

	cron "github.com/netresearch/go-cron"
)

// The times of a cron expression in a time zone. The library only sees readings of the local clock, which we pass to it
// as times in UTC, where no hour is skipped or repeated. So one rule says what happens when the clocks change, see
// firstMomentAt.

// Schedule has the times of a recurring job. It is immutable.
//
// Each time is the first moment at which the local clock shows it, or a later time. So when the clocks go forward, the
// times in the gap become one time, at its end. When they go back, the repeated hour has no times.
type Schedule struct {
	readings *cron.SpecSchedule
	zone     *time.Location
}

// As in a crontab, a day matches if its number or its weekday does, provided that both are restricted.
var cronParser = cron.MustNewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor |
	cron.DowOrDom).WithMaxSearchYears(scheduleGapYearsMax)

// ParseSchedule returns the schedule of a cron expression with five fields, such as "0 3 * * *", or of a word such as
// "@monthly". zone is the name of a time zone, such as "Europe/Berlin" or "UTC". A program for machines without a
// database of time zones must import time/tzdata.
func ParseSchedule(expression, zone string) (*Schedule, error) {
	if zone == "" || zone == "Local" { // all processes must have the same one
		return nil, errors.New(`a schedule needs the name of a time zone, such as "Europe/Berlin" or "UTC"`)
	}
	location, err := time.LoadLocation(zone)
	if err != nil {
		return nil, fmt.Errorf("time zone %.64q: %w", zone, err)
	}
	readings, err := parseCron(expression)
	if err != nil {
		return nil, fmt.Errorf("cron expression %.200q: %w", expression, err)
	}
	return &Schedule{readings, location}, nil
}

func parseCron(expression string) (*cron.SpecSchedule, error) {
	if strings.Contains(expression, "=") {
		return nil, errors.New("pass the time zone separately")
	}
	parsed, err := cronParser.Parse(expression)
	if err != nil {
		return nil, err
	}
	readings, isCalendar := parsed.(*cron.SpecSchedule)
	if !isCalendar {
		return nil, errors.New("it names no times of the calendar: use a period instead")
	}
	readings.Location = time.UTC
	if readings.Next(time.Unix(0, 0)).IsZero() {
		return nil, errors.New("no day matches it")
	}
	return readings, nil
}

// Period returns the last time of the schedule that is not after t, and the next one, both in UTC.
func (s *Schedule) Period(t time.Time) (begin, next time.Time) {
	_, offset := t.In(s.zone).Zone()
	reading := t.UTC().Add(time.Duration(offset) * time.Second)
	reading = s.readings.Prev(reading.Truncate(time.Second).Add(time.Second))
	for next = s.firstMomentAt(reading); !next.After(t); next = s.firstMomentAt(reading) {
		begin = next // in a repeated hour, the clock has already shown later readings
		reading = s.readings.Next(reading)
	}
	return begin, next
}

// firstMomentAt returns when the local clock first shows a reading, or a later one.
func (s *Schedule) firstMomentAt(reading time.Time) time.Time {
	const offsetMax = 24 * time.Hour
	for from := reading.Add(-offsetMax).In(s.zone); ; {
		_, offset := from.Zone()
		_, end := from.ZoneBounds()
		moment := reading.Add(-time.Duration(offset) * time.Second)
		switch {
		case moment.Before(from): // the clock has skipped the reading
			return from.UTC()
		case end.IsZero() || moment.Before(end):
			return moment.UTC()
		}
		from = end
	}
}
