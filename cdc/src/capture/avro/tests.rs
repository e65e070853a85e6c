//! Avro schemas and data, checked against Confluent's converter and the Avro library's reader.
