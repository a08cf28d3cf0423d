package crontab

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

// saturday is the day before daylight saving time begins in Europe.
var saturday = time.Date(2026, 3, 28, 12, 0, 30, 0, time.UTC)

const berlin = "CET-1CEST,M3.5.0,M10.5.0/3"

func next(files map[string]string, d Daemon) string {
	all := fstest.MapFS{"usr/share/zoneinfo/Asia/Kolkata": {Data: zoneFile("IST-5:30")}}
	for name, text := range files {
		all[name] = &fstest.MapFile{Data: []byte(text)}
	}
	due := Next(all, d, saturday)
	if due.IsZero() {
		return "never"
	}
	return due.Format("01-02 15:04")
}

func TestLines(t *testing.T) {
	for line, want := range map[string]string{
		"17 *\t* * *\troot\tcd /":         "03-28 12:17",
		"  09,39 *     * * * root x":      "03-28 12:09",
		"* * * * * x":                     "03-28 12:01",
		"5-55/10 * * * * x":               "03-28 12:05",
		"*/90 * * * * x":                  "03-28 13:00",
		"47 6 * * 7 root x":               "03-29 06:47",
		"0 6 * * 5-7 x":                   "03-29 06:00",
		"0 6 * * Monday x":                "03-30 06:00",
		"0 6 15 * tue x":                  "03-31 06:00", // either day
		"0 6 1 JUN * x":                   "06-01 06:00",
		"@hourly root x":                  "03-28 13:00",
		"@midnight x":                     "03-29 00:00",
		"-30 * * * * root x":              "03-28 12:30",
		"20~40 * * * * x":                 "03-28 12:20",
		"~ 15 * * * x":                    "03-28 15:00",
		"0 0 30 2 * x":                    "never",
		"@reboot x":                       "never",
		"@every 1s":                       "never",
		"# * * * * * x":                   "never",
		"A=* * * * * x":                   "never",
		"99 * * * * x":                    "never",
		"0 18 * * * x\n\n3 13 * * * y":    "03-28 13:03",
		"CRON_TZ=Asia/Kolkata\n@daily x":  "03-28 18:30",
		"CRON_TZ=Asia/Kolkata\n@hourly x": "03-28 12:30",
		"CRON_TZ=EST5\n0 13 * * * x":      "03-28 13:00", // Debian's cron ignores the zone
	} {
		if got := next(map[string]string{"etc/crontab": line + "\n"}, Daemon{}); got != want {
			t.Errorf("%q is next due at %s, want %s", line, got, want)
		}
	}
}

func TestFilesAndZones(t *testing.T) {
	const evening = "0 20 * * * x\n"
	for _, c := range []struct {
		files  map[string]string
		daemon Daemon
		want   string
	}{
		{map[string]string{"etc/cron.d/job": evening}, Daemon{}, "03-28 20:00"},
		{map[string]string{"var/spool/cron/crontabs/ada": evening}, Daemon{}, "03-28 20:00"},
		{map[string]string{"var/spool/cron/ada": evening}, Daemon{}, "03-28 20:00"},
		{map[string]string{"srv/tabs/root": evening}, Daemon{}, "never"},
		{map[string]string{"srv/tabs/root": evening}, Daemon{Args: []string{"-c", "/srv/tabs"}}, "03-28 20:00"},
		{map[string]string{"etc/crontab": evening, "etc/localtime": string(zoneFile(berlin))}, Daemon{}, "03-28 19:00"},
		{map[string]string{"etc/crontab": evening, "etc/localtime": "TZif damaged"}, Daemon{}, "03-28 20:00"},
		{map[string]string{"etc/crontab": evening}, Daemon{Env: []string{"TZ=:Asia/Kolkata"}}, "03-28 14:30"},
		// 02:30 does not exist on that Sunday, and cron runs the job when the clock changes.
		{map[string]string{"etc/crontab": "30 2 * * * x\n"}, Daemon{Env: []string{"TZ=" + berlin}}, "03-29 01:00"},
		{nil, Daemon{Env: []string{"TZ=" + berlin}}, "never"},
	} {
		if got := next(c.files, c.daemon); got != c.want {
			t.Errorf("%q with %v is next due at %s, want %s", c.files, c.daemon, got, c.want)
		}
	}
}

func TestTablesAboveTheLimitsAreAlwaysDue(t *testing.T) {
	manyFiles := map[string]string{}
	var manyJobs string
	for i := range maxSchedules + 1 {
		manyFiles[fmt.Sprint("etc/cron.d/", i)] = ""
		manyJobs += fmt.Sprintf("%d %d %d 4 * x\n", i%60, i/60%24, 1+i/60/24)
	}
	for name, files := range map[string]map[string]string{
		"files": manyFiles,
		"jobs":  {"etc/crontab": manyJobs},
		"bytes": {"etc/crontab": strings.Repeat("#", maxBytes+1)},
	} {
		if got := next(files, Daemon{}); got != "03-28 12:01" {
			t.Errorf("with too many %s, the next job is at %s", name, got)
		}
	}
}

func FuzzNext(f *testing.F) {
	f.Add("CRON_TZ=/etc/localtime\n1~5,*/7 2-3 * jan 7 x\n", zoneFile(berlin))
	f.Fuzz(func(t *testing.T, table string, zone []byte) {
		files := fstest.MapFS{"etc/crontab": {Data: []byte(table)}, "etc/localtime": {Data: zone}}
		if due := Next(files, Daemon{}, saturday); !due.IsZero() && !due.After(saturday) {
			t.Errorf("the next job is at %s", due)
		}
	})
}
