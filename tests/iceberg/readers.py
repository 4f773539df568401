"""What every reader can be asked, and the two readers that all cases use."""

import datetime
import decimal
import math
import operator
from typing import Any, NamedTuple, Protocol

from deployment import ACCESS_KEY, SECRET_KEY, Tables
from iceberg_tools import duckdb_connection
from pyiceberg import expressions

EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
OPERATORS = {"=": operator.eq, "<": operator.lt, ">": operator.gt}


class Row(NamedTuple):
    partition: int
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None


class Filter(NamedTuple):
    """A comparison. Equality needs both bounds of a file to be right, and includes `IS NULL` and `isnan`."""

    column: str
    value: Any
    sign: str = "="

    @property
    def is_nan(self) -> bool:
        return isinstance(self.value, float) and math.isnan(self.value)

    def accepts(self, value: Any) -> bool:
        if value is None or self.value is None:
            return value is self.value
        return math.isnan(value) if self.is_nan else OPERATORS[self.sign](value, self.value)


class Reader(Protocol):
    def rows(self, table: str) -> list[Row]: ...

    def offsets(self, table: str, where: Filter) -> list[int]: ...


def row_of(columns: dict[str, Any]) -> Row:
    row = Row(*(columns[f"_kafka_{name}"] for name in Row._fields))
    return row._replace(timestamp=(row.timestamp - EPOCH) // datetime.timedelta(milliseconds=1))


class PyIceberg:
    def __init__(self, cluster: Tables) -> None:
        self.catalog = cluster.catalog()

    def scan(self, table: str, **options: Any) -> list[dict[str, Any]]:
        rows = self.catalog.load_table(("kafka", table)).scan(**options).to_arrow().to_pylist()
        return sorted(rows, key=lambda row: (row["_kafka_partition"], row["_kafka_offset"]))

    def rows(self, table: str) -> list[Row]:
        return [row_of(row) for row in self.scan(table)]

    def offsets(self, table: str, where: Filter) -> list[int]:
        if where.value is None:
            condition = expressions.IsNull(where.column)
        else:
            compare = {"=": expressions.EqualTo, "<": expressions.LessThan, ">": expressions.GreaterThan}[where.sign]
            condition = expressions.IsNaN(where.column) if where.is_nan else compare(where.column, where.value)
        return [row["_kafka_offset"] for row in self.scan(table, row_filter=condition, selected_fields=("_kafka_partition", "_kafka_offset"))]


class SqlReader:
    """The attributes are the parts of SQL in which engines differ."""

    table = "ottla.kafka.{}"
    milliseconds = "epoch_ms({})"
    to_hex, from_hex = "hex({})", "unhex('{}')"
    is_nan = "isnan({})"
    date, timestamp, timestamptz = "DATE '{}'", "TIMESTAMP '{}'", "TIMESTAMPTZ '{}+00'"
    decimal = "{}"

    def query(self, sql: str) -> list[Any]:
        raise NotImplementedError

    def paste(self, text: str) -> None:
        """Runs a query of `topic describe`."""
        results = [self.query(statement) for statement in text.removesuffix(";").split(";\n")]
        assert results[-1], f"no rows from {text}"

    def rows(self, table: str) -> list[Row]:
        columns = [self.milliseconds.format("_kafka_timestamp"), self.to_hex.format("_kafka_key"), self.to_hex.format("_kafka_value")]
        found = self.query(f"SELECT _kafka_partition, _kafka_offset, {', '.join(columns)} FROM {self.table.format(table)}")
        return [Row(*map(int, row[:3]), *(None if text is None else bytes.fromhex(text) for text in row[3:])) for row in found]

    def offsets(self, table: str, where: Filter) -> list[int]:
        if where.value is None:
            condition = f"{where.column} IS NULL"
        else:
            condition = self.is_nan.format(where.column) if where.is_nan else f"{where.column} {where.sign} {self.literal(where.value)}"
        return [int(row[0]) for row in self.query(f"SELECT _kafka_offset FROM {self.table.format(table)} WHERE {condition}")]

    def literal(self, value: object) -> str:
        match value:
            case datetime.datetime():
                return (self.timestamptz if value.tzinfo else self.timestamp).format(f"{value:%F %T.%f}")
            case datetime.date():
                return self.date.format(value)
            case decimal.Decimal():
                return self.decimal.format(value)
            case bytes():
                return self.from_hex.format(value.hex())
            case float():
                return f"{value:.17e}"
            case str():
                return f"'{value}'"
        return str(value)


class DuckDb(SqlReader):
    def __init__(self, cluster: Tables) -> None:
        self.connection = duckdb_connection()
        if cluster.store and cluster.store.endpoint:
            self.query(f"CREATE SECRET (TYPE s3, KEY_ID '{ACCESS_KEY}', SECRET '{SECRET_KEY}', REGION 'us-east-1', "
                       f"ENDPOINT '{cluster.store.server.bootstrap}', URL_STYLE 'path', USE_SSL false)")
        self.query(f"ATTACH '' AS ottla (TYPE iceberg, ENDPOINT '{cluster.catalog_url()}', AUTHORIZATION_TYPE 'none', ACCESS_DELEGATION_MODE 'none')")

    def query(self, sql: str) -> list[Any]:
        return self.connection.execute(sql).fetchall()
