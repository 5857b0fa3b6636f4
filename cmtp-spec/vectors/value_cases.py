"""The cases of claim.json for values, amounts and commitments."""
from __future__ import annotations

from typing import Any

import values
from base import LIMIT, require
from ed25519 import ORDER
from range_proof import commit, seeded
from ristretto import decode_scalar, encode, encode_scalar

Json = dict[str, Any]

NOTES = {
    "Value": ("BASIC", "the text of a value, as the body has it", "CLM-1"),
    "NotJson": ("CONFUSION", "the body is not exactly one JSON text, wherever the fault is", "CLM-1"),
    "Nowhere": ("EDGE", "the pointer leads to no value", "CLM-1"),
    "Duplicate": ("CONFUSION", "parsers disagree on a repeated name, so it must not be on the path", "CLM-1"),
    "NotPointer": ("CONFUSION", "a route cannot list this pointer", "CLM-1"),
    "Amount": ("BASIC", "the exact number of units", "CLM-2"),
    "Inexact": ("EDGE", "an amount that would be rounded, or is out of range", "CLM-2"),
    "NotNumber": ("CONFUSION", "neither a JSON number nor a string with only one", "CLM-2"),
    "Commitment": ("BASIC", "a Pedersen commitment with the chapter's generators", "CLM-2"),
}


def run_claim_value(group: Json, case: Json) -> Json:
    value = values.find(case["body"], case["pointer"])
    require(len(value.encode()) <= LIMIT["value-max"], None, "above value-max")
    return {"value": value}


def run_claim_amount(group: Json, case: Json) -> Json:
    return {"units": str(values.units(case["input"], case["decimals"]))}


def run_claim_commitment(group: Json, case: Json) -> Json:
    return {"commitment": encode(commit(int(case["units"]), decode_scalar(case["blinding"], "CLM-2"))).hex()}


def add_values(file: Any) -> None:
    def case(comment: str, flag: str, body: str | bytes, pointer: str = "/a", value: str | None = None) -> None:
        data = body.encode() if isinstance(body, str) else body
        assert value is None or values.find(data, pointer) == value, comment
        file.case(comment, flag, "valid" if value else "invalid" if flag == "NotPointer" else "CLM-1", body=data, pointer=pointer)

    file.group("claim-value")
    longest = "a" * (LIMIT["pointer-max"] - 1)
    for comment, body, pointer, value in [
        ("a number keeps its spelling", '{"a":1.50E+2}', "/a", "1.50E+2"),
        ("a number that no float can represent", '{"b":1e999,"a":-1e999}', "/a", "-1e999"),
        ("a string keeps its escapes", r'{"a":"\u0041\/\"é"}', "/a", r'"\u0041\/\"é"'),
        ("null", '{"a":null}', "/a", "null"),
        ("white space around and within", ' \r\n{ "a" :\t{ "b" : [ 1,\n2 ] } , "c":0 }\n', "/a", '{ "b" : [ 1,\n2 ] }'),
        ("nested objects", '{"b":0,"a":{"a":1,"b":true}}', "/a/b", "true"),
        ("a string that looks like members", r'{"b":"\",\"a\":1}\\","a":2}', "/a", "2"),
        ("the first element of an array", "[7,8]", "/0", "7"),
        ("the eleventh element", '{"a":[0,[1,1],2,3,4,5,6,7,8,9,{"b":[]}]}', "/a/10/b", "[]"),
        ("a name that is not an index", '{"1":1,"01":{"-":2}}', "/01/-", "2"),
        ("~1 is a slash", '{"a":{"b":1},"a/b":2}', "/a~1b", "2"),
        ("~0 is a tilde", '{"a~0b":1,"a~b":2}', "/a~0b", "2"),
        ("~01 is not a slash", '{"/":1,"~1":2}', "/~01", "2"),
        ("an empty name", '{"":{"":3}}', "//", "3"),
        ("a space, and no percent-decoding", '{"a b c":1,"a b%20c":2}', "/a b%20c", "2"),
        ("a name with escapes", r'{"\u00e9\ud83d\ude00":4}', "/é\U0001f600", "4"),
        ("a byte order mark", '\ufeff{"a":5}', "/a", "5"),
        ("a pointer of pointer-max bytes", f'{{"{longest}":6}}', f"/{longest}", "6"),
    ]:
        case(comment, "Value", body, pointer, value)
    for comment, body in [
        ("an empty body", ""),
        ("HTML", "<p>1</p>"),
        ("trailing text", '{"a":1}x'),
        ("two JSON texts", '{"a":1}\n{"a":2}'),
        ("truncated after the value", '{"a":1,"b":'),
        ("a trailing comma", '{"a":1,}'),
        ("NaN", '{"a":NaN}'),
        ("Infinity off the path", '{"a":1,"b":-Infinity}'),
        ("a leading zero", '{"a":01}'),
        ("an unknown escape off the path", r'{"a":1,"b":"\x41"}'),
        ("a line feed in a string off the path", '{"a":1,"b":"\n"}'),
        ("a form feed as white space", '\f{"a":1}'),
        ("two byte order marks", '\ufeff\ufeff{"a":1}'),
    ]:
        case(comment, "NotJson", body)
    case("not UTF-8 off the path", "NotJson", b'{"a":1,"b":"\xff"}')
    case("a missing name", "Nowhere", '{"A":1,"b":{"a":1}}')
    case("through a string", "Nowhere", '{"a":"[1]"}', "/a/0")
    case("a final slash", "Nowhere", '{"a":{"b":1}}', "/a/")
    for index in ("2", "01", "-", "-1", "+1", "", str(2**64)):
        case(f"the index '{index}' in an array of two", "Nowhere", "[7,8]", f"/{index}")
    case("the last name twice", "Duplicate", '{"a":1,"b":0,"a":2}')
    case("twice with the same value", "Duplicate", '{"a":1,"a":1}')
    case("twice, once with an escape", "Duplicate", r'{"a":1,"\u0061":2}')
    case("an outer name twice", "Duplicate", '{"a":{"b":1},"a":{"c":2}}', "/a/b")
    case("another name twice", "Duplicate", '{"b":1,"a":2,"b":3,"c":{"a":4,"a":5}}', value="2")
    case("a name twice within the value", "Duplicate", '{"a":{"b":1,"b":2}}', value='{"b":1,"b":2}')
    case("an empty pointer", "NotPointer", "1", "")
    case("no leading slash", "NotPointer", '{"a":1}', "a")
    case("an unknown escape", "NotPointer", '{"~2":1}', "/~2")
    case("an equals sign", "NotPointer", '{"a=b":1}', "/a=b")
    case("a control character", "NotPointer", '{"\x7f":1}', "/\x7f")
    case("a pointer above pointer-max bytes", "NotPointer", f'{{"{longest[1:]}é":1}}', f"/{longest[1:]}é")


def add_amounts(file: Any) -> None:
    file.group("claim-amount")
    zeros = "0" * 45
    for comment, text, decimals, units in [
        ("an integer", "1250", 2, 125_000),
        ("a fraction that no float can represent", "0.29", 2, 29),
        ("a negative amount", "-12.5", 2, -1250),
        ("above 2^53", "9007199254740993", 0, 2**53 + 1),
        ("a string", '"1250.75"', 2, 125_075),
        ("a string with escapes", r'"\u002d1\u002e5"', 1, -15),
        ("a string with an exponent", '"15e-1"', 1, 15),
        ("an exponent", "1.5E+3", 0, 1500),
        ("a negative exponent", "1500e-2", 0, 15),
        ("an exponent with leading zeros", f"1e{zeros}2", 0, 100),
        ("trailing zeros", f"1.5{zeros}", 1, 15),
        ("zeros that the exponent removes", f"7{zeros}e-45", 0, 7),
        ("leading zeros that the exponent removes", f"0.{zeros}7e46", 0, 7),
        ("zero", "0", 18, 0),
        ("negative zero", "-0", 0, 0),
        ("negative zero in a string", '"-0.000"', 2, 0),
        ("zero with a huge exponent", "0e999999999999", 2, 0),
        ("zero with an exponent below -2^64", "0.0e-99999999999999999999999", 2, 0),
        ("the smallest unit", "0.000000000000000001", 18, 1),
        ("the highest amount", "9223372036854775807", 0, 2**63 - 1),
        ("the lowest amount", "-9223372036854775808", 0, -(2**63)),
        ("the highest amount with 18 decimals", "9.223372036854775807", 18, 2**63 - 1),
        ("the lowest amount with 2 decimals", '"-92233720368547758.08"', 2, -(2**63)),
    ]:
        assert values.units(text, decimals) == units, comment
        file.case(comment, "Amount", input=text, decimals=decimals)
    for comment, text, decimals in [
        ("one decimal too many", "1.005", 2),
        ("a distant last digit", f"1.{zeros}1", 18),
        ("a fraction by its exponent", "15e-1", 0),
        ("above the highest amount", "9223372036854775808", 0),
        ("below the lowest amount", "-9223372036854775809", 0),
        ("out of range by its decimals", "10", 18),
        ("2^64 + 5", str(2**64 + 5), 0),
        ("2^128 + 5", str(2**128 + 5), 0),
        ("a huge exponent", "1e999999999999", 2),
        ("a huge negative exponent", "1e-999999999999", 2),
        ("the exponent 2^32", f"1e{2**32}", 0),
        ("the exponent 2^63 - 1", f"1e{2**63 - 1}", 2),
        ("the exponent 2^64", f"1e{2**64}", 0),
    ]:
        file.case(comment, "Inexact", "CLM-2", input=text, decimals=decimals)
    strings = ["007", "+5", " 5", "5 ", r"5\n", "1,000", "1_000", "", "-", "5.", ".5", "5e", "0x10", "NaN", r"\u0665", r"\"5\""]
    for text in [*(f'"{string}"' for string in strings), "null", "true", "[5]", '{"a":5}']:
        file.case(text, "NotNumber", "CLM-2", input=text, decimals=2)


def add_commitments(file: Any) -> None:
    file.group("claim-commitment")
    scalar = seeded(b"blinding")
    for comment, units, blinding in [
        ("the neutral element", 0, 0),
        ("B", 1, 0),
        ("B'", 0, 1),
        ("the highest scalar", 1, ORDER - 1),
        ("an amount", 125_075, scalar("amount")),
        ("a negative amount", -1, scalar("negative")),
        ("the highest amount", 2**63 - 1, scalar("highest")),
        ("the lowest amount", -(2**63), scalar("lowest")),
    ]:
        file.case(comment, "Commitment", units=str(units), blinding=encode_scalar(blinding))
