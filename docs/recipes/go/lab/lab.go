// Package lab injects faults into `holdfast lab run`, or changes its clock. Copy this file into your project.
package lab

import (
	"encoding/json"
	"net/http"
	"os"
	"strings"
	"testing"
)

// Do does what `holdfast lab do` does, for instance Do(t, "advance 1h"). It returns what has happened.
func Do(t testing.TB, words string) string {
	t.Helper()
	response, err := http.Post(os.Getenv("HOLDFAST_LAB")+"/do", "text/plain", strings.NewReader(words))
	if err != nil {
		t.Fatalf("there is no lab: %v", err)
	}
	defer response.Body.Close()
	var result struct{ Done, Error string }
	if err := json.NewDecoder(response.Body).Decode(&result); err != nil || result.Error != "" {
		t.Fatalf("%s: %s %v", words, result.Error, err)
	}
	return result.Done
}
