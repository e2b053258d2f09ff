"""Reads and writes files of records, for the commands, the console and seed data.

Each stage takes a block of lines or records, as one list for each field. So a record costs no object of its own.

    file ─► lines ─► Lines ─► parsing ─► NewRecords ─► exports ─► operations/imports
              │                  ├─ value_lines       a value, or a key and a value
              │                  └─ json_import       a whole record
              ├─ json_documents     values of JSON that take several lines
              └─ csv_rows           rows that take several lines

    client/consumer ─► RecordColumns ─► templates or json_export ─► file

Most checks first ask whether a block has anything unusual, and only then look at its single lines.
"""
