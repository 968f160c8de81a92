// Package config reads and validates the settings of a replica. They can come from a file, flags and environment
// variables.
//
// All settings are defined in one table (Keys), with the name, the default and the help text. It is the source of the
// flags, the environment variables, the file that Write creates, and docs/configuration.md. Flags take precedence over
// environment variables, which take precedence over the file.
//
// Validation is strict, because it is better not to start than to run with settings that are different from what the
// operator expects. Unknown and repeated keys are rejected, as well as durations without a unit, values of the wrong
// type and impossible combinations. All problems are reported at once, each with its location.
//
// No other package may use viper. Files are never reloaded, because settings of the protocol must not change while a
// replica is running. Viper is too lenient (weak typing, lower-cased keys, octal numbers), so each text is checked
// before it is merged.
package config
