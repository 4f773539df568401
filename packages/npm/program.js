'use strict';
// Where the binary for this machine is; `OTTLA_PROGRAM` names another one.

const { existsSync } = require('node:fs');
const { join } = require('node:path');

module.exports = function program() {
  if (process.env.OTTLA_PROGRAM) return process.env.OTTLA_PROGRAM;
  const machine = `${process.platform}-${process.arch}`;
  const path = join(__dirname, 'bin', machine, 'ottla');
  if (!existsSync(path)) throw new Error(`this package of ottla has no program for ${machine}: use its Docker image, or WSL on Windows`);
  return path;
};
