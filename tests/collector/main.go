// Command collector runs the OTLP receiver of the OpenTelemetry Collector at the address in its argument, and prints
// each span as a line of JSON. It ends with its standard input.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"

	"go.opentelemetry.io/collector/component/componenttest"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/pdata/ptrace"
	"go.opentelemetry.io/collector/receiver/otlpreceiver"
	"go.opentelemetry.io/collector/receiver/receivertest"
)

func main() {
	factory := otlpreceiver.NewFactory()
	config := factory.CreateDefaultConfig().(*otlpreceiver.Config)
	config.Protocols.GRPC.GetOrInsertDefault().NetAddr.Endpoint = os.Args[1]

	printer, err := consumer.NewTraces(printSpans)
	check(err)
	settings := receivertest.NewNopSettings(factory.Type())
	receiver, err := factory.CreateTraces(context.Background(), settings, config, printer)
	check(err)
	check(receiver.Start(context.Background(), componenttest.NewNopHost()))

	fmt.Println("{}")
	_, err = io.Copy(io.Discard, os.Stdin)
	check(err)
}

func printSpans(_ context.Context, traces ptrace.Traces) error {
	for _, ofResource := range traces.ResourceSpans().All() {
		for _, ofScope := range ofResource.ScopeSpans().All() {
			for _, span := range ofScope.Spans().All() {
				check(json.NewEncoder(os.Stdout).Encode(describe(span, ofResource)))
			}
		}
	}
	return nil
}

func describe(span ptrace.Span, of ptrace.ResourceSpans) map[string]any {
	events := []string{}
	for _, event := range span.Events().All() {
		events = append(events, event.Name())
	}

	return map[string]any{
		"resource":   of.Resource().Attributes().AsRaw(),
		"trace":      span.TraceID().String(),
		"id":         span.SpanID().String(),
		"parent":     span.ParentSpanID().String(),
		"name":       span.Name(),
		"kind":       span.Kind().String(),
		"start":      uint64(span.StartTimestamp()),
		"end":        uint64(span.EndTimestamp()),
		"attributes": span.Attributes().AsRaw(),
		"events":     events,
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
