// Runs the steps on standard input through mysql2. matrix.py describes the arguments and the steps.
import { readFileSync } from "node:fs";
import mysql from "mysql2/promise";

/** @type {(field: string) => mysql.ExecuteValues} */
function parameter(field) {
  const kind = field.slice(0, field.indexOf(":"));
  const text = field.slice(kind.length + 1);
  switch (kind) {
    case "null":
      return null;
    case "int":
    case "uint":
      return Number.isSafeInteger(Number(text)) ? Number(text) : BigInt(text);
    case "double":
      return Number(text);
    case "bool":
      return text === "true";
    case "bytes":
      return Buffer.from(text, "hex");
    case "date":
      return new Date(text);
    case "datetime":
      return new Date(`${text}Z`);
    case "json":
      return JSON.parse(text);
    default:
      return text;
  }
}

/** @type {(value: unknown) => string} */
function show(value) {
  if (value === null) return "NULL";
  if (Buffer.isBuffer(value)) return `Buffer:${value.toString("hex")}`;
  if (value instanceof Date) return `Date:${value.toJSON()}`;
  return `${typeof value}:${typeof value === "object" ? JSON.stringify(value) : value}`;
}

/** @type {(result: mysql.QueryResult) => string} */
function describe(result) {
  if (!Array.isArray(result)) return `affected ${result.affectedRows}`;
  return `rows ${result.map((row) => `(${Object.values(row).map(show).join(", ")})`).join("")}`;
}

const [host, port, user, password, database] = process.argv.slice(2);
const options = { host, port: Number(port), user, password, database };
const connection = await mysql.createConnection({ ...options, rowsAsArray: true, supportBigNumbers: true });
let prepared = "";

/** @type {(step: string[]) => Promise<string>} */
async function run([command, ...fields]) {
  if (command === "text") return describe((await connection.query(fields[0]))[0]);
  if (command !== "prepare") return describe((await connection.execute(prepared, fields.map(parameter)))[0]);
  // `execute` prepares a statement unless the connection has cached it.
  connection.unprepare(prepared);
  prepared = fields[0];
  return "prepared";
}

for (const line of readFileSync(0, "utf8").split("\n")) {
  const answer = await run(line.split("\t")).catch((/** @type {mysql.QueryError} */ error) =>
    error.sqlState ? `error ${error.errno} ${error.sqlState}` : `client error ${error.message}`,
  );
  console.log(answer.replaceAll("\n", "\\n").replaceAll("\0", "\\0"));
}
await connection.end();
