// Package kvjson defines keys, values, transactions and their results in JSON. The command line and the agent's HTTP
// API both use it. The names of its results are those in the OpenAPI document, and fields without omitempty
// are required.
package kvjson
