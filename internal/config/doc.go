// Package config reads and validates the settings of a replica. They can come from a file, flags and environment
// variables.
//
// All settings are defined in one table (Keys), with the name, the default and the help text. It is the source of the
// flags, the environment variables, the file that Write creates, and docs/configuration.md. Flags take precedence over
// environment variables, which take precedence over the file.
//
// Viper reads the file and merges the sources, and one decode hook gives a text the same meaning in all of them. It is
// better not to start than to run with other settings than the operator expects. So unknown and repeated keys are
// rejected, as are durations without a unit and impossible combinations. Each problem names its setting and its source.
//
// No other package may use viper. Files are never reloaded, because settings of the protocol must not change while a
// replica is running.
package config
