"""Reads and writes files of records, for the commands, the console and seed data.

Each stage takes a block of lines or records, as one list for each field. So a record costs no object of its own.

    file ─► layouts ─► readers ─► Lines ─► parsing ─► NewRecords ─► operations/imports
                         ├─ lines             ├─ value_lines       a value, or a key and a value
                         ├─ json_documents    └─ json_import       a whole record
                         ├─ keyed_documents
                         └─ csv_rows

    client/consumer ─► RecordColumns ─► templates or json_export ─► file

Most stages first ask whether a block has anything unusual, and only then look at its single lines.
"""
