"""The job of flink.py, run by Flink's own Python: flink_job.py JAR CLIENT FROM TO GROUP GUARANTEE NAMING CHECKPOINTS RESTORE"""

import json
import sys

from pyflink.table import EnvironmentSettings, TableEnvironment

jar, client, source, target, group, guarantee, naming, checkpoints, restore = sys.argv[1:]
table = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
for key, value in {
    "pipeline.jars": f"file://{jar}",
    "parallelism.default": "2",
    "rest.bind-address": "127.0.0.1",
    "restart-strategy.type": "none",
    "execution.checkpointing.interval": "1 s",
    "execution.checkpointing.dir": f"file://{checkpoints}",
    "execution.checkpointing.externalized-checkpoint-retention": "RETAIN_ON_CANCELLATION",
    **({"execution.state-recovery.path": f"file://{restore}"} if restore else {}),
}.items():
    table.get_config().set(key, value)
kafka = "'connector' = 'kafka', " + ", ".join(f"'properties.{k}' = '{v}'" for k, v in json.loads(client).items())
table.execute_sql(f"""
    CREATE TABLE orders (city STRING, cents BIGINT, `at` BIGINT, `time` AS TO_TIMESTAMP_LTZ(`at`, 3), WATERMARK FOR `time` AS `time` - INTERVAL '20' SECOND)
    WITH ({kafka}, 'topic' = '{source}', 'properties.group.id' = '{group}', 'scan.startup.mode' = 'earliest-offset', 'format' = 'json')""")
# The sink's own default for the transaction timeout, an hour, is more than a broker allows.
table.execute_sql(f"""
    CREATE TABLE turnover (city STRING, `start` BIGINT, orders BIGINT, cents BIGINT)
    WITH ({kafka}, 'topic' = '{target}', 'key.format' = 'raw', 'key.fields' = 'city', 'value.format' = 'json', 'value.fields-include' = 'EXCEPT_KEY',
          'sink.delivery-guarantee' = '{guarantee}', 'sink.transactional-id-prefix' = '{group}', 'sink.transaction-naming-strategy' = '{naming}',
          'properties.transaction.timeout.ms' = '120000')""")
table.execute_sql("""
    INSERT INTO turnover SELECT city, UNIX_TIMESTAMP(CAST(window_start AS STRING)) * 1000, COUNT(*), SUM(cents)
    FROM TABLE(TUMBLE(TABLE orders, DESCRIPTOR(`time`), INTERVAL '1' MINUTE)) GROUP BY city, window_start, window_end""").wait()
