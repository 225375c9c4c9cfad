// Command cron evaluates schedules with the library of Kubernetes' CronJob controller and the Spark operator.
//
// Each line of the file that it is given has a Unix time, a space and a schedule. For each, it prints the next
// tick, "never" or "invalid". tests/end-to-end/tests/processes/schedules/timetables.rs runs it.
package main

import (
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata"

	"github.com/robfig/cron/v3"
)

func main() {
	text, err := os.ReadFile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		start, expression, _ := strings.Cut(strings.TrimSpace(line), " ")
		seconds, err := strconv.ParseInt(start, 10, 64)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(next(expression, time.Unix(seconds, 0)))
	}
}

func next(expression string, after time.Time) string {
	schedule, err := cron.ParseStandard(expression)
	if err != nil {
		return "invalid"
	}
	tick := schedule.Next(after)
	if tick.IsZero() {
		return "never"
	}
	return strconv.FormatInt(tick.Unix(), 10)
}
