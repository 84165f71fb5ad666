package main

import (
	"math"

	"github.com/anishathalye/porcupine"
)

// A call of `ci/soak` on one register, as its client observed it. It reads, writes, or does both in one step.
type registerCall struct {
	Call   int64   `json:"call"`
	Return *int64  `json:"return"`
	Saw    *string `json:"saw"`
	Set    *string `json:"set"`
}

func (c registerCall) operation() porcupine.Operation {
	operation := porcupine.Operation{Input: c, Call: c.Call, Return: math.MaxInt64}
	if c.Return != nil {
		operation.Return = *c.Return
	}
	return operation
}

var registerModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(value, input, _ any) (bool, any) {
		call := input.(registerCall)
		fits := call.Saw == nil || *call.Saw == value
		if call.Set != nil {
			value = *call.Set
		}
		return fits, value
	},
}
