// Checks histories that `holdfast-sim history --format porcupine` prints, and prints Ok or Illegal for each file.
// With -register, the files are histories of `ci/soak`.
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

type record struct {
	Client   int               `json:"client"`
	Call     int64             `json:"call"`
	Return   int64             `json:"return"`
	Revision int64             `json:"revision"`
	Set      map[string]string `json:"set"`
	Saw      map[string]string `json:"saw"`
}

type state struct {
	revision int64
	values   map[string]string
}

const never = "0x0000000000000000"

// A write makes the next revision. A read sees the current value of every register, at its revision.
func step(from, input, _ any) (bool, any) {
	s, r := from.(state), input.(record)
	if r.Set == nil {
		for key, value := range r.Saw {
			now, known := s.values[key]
			if !known {
				now = never
			}
			if now != value {
				return false, s
			}
		}
		return s.revision == r.Revision, s
	}
	if r.Revision != s.revision+1 {
		return false, s
	}
	next := state{r.Revision, map[string]string{}}
	for key, value := range s.values {
		next.values[key] = value
	}
	for key, value := range r.Set {
		next.values[key] = value
	}
	return true, next
}

func (r record) operation() porcupine.Operation {
	if r.Return < 0 {
		r.Return = math.MaxInt64
	}
	return porcupine.Operation{ClientId: r.Client, Input: r, Call: r.Call, Return: r.Return}
}

var storeModel = porcupine.Model{
	Init: func() any { return state{1, nil} },
	Step: step,
	// Each revision has one writer, so it determines the values of the registers.
	Equal: func(a, b any) bool { return a.(state).revision == b.(state).revision },
}

type line interface{ operation() porcupine.Operation }

func checkHistory[R line](model porcupine.Model, path string) (porcupine.CheckResult, error) {
	file, err := os.Open(path)
	if err != nil {
		return porcupine.Unknown, err
	}
	defer file.Close()
	var history []porcupine.Operation
	lines := bufio.NewScanner(file)
	lines.Buffer(nil, 1<<24)
	for lines.Scan() {
		var r R
		if err := json.Unmarshal(lines.Bytes(), &r); err != nil {
			return porcupine.Unknown, fmt.Errorf("%s: %w", path, err)
		}
		history = append(history, r.operation())
	}
	return porcupine.CheckOperationsTimeout(model, history, 30*time.Second), lines.Err()
}

func main() {
	isRegister := flag.Bool("register", false, "each file is the history of one register")
	flag.Parse()
	check, model := checkHistory[record], storeModel
	if *isRegister {
		check, model = checkHistory[registerCall], registerModel
	}
	for _, path := range flag.Args() {
		result, err := check(model, path)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		fmt.Println(result)
	}
}
