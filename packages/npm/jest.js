'use strict';
// For Jest. With `injectGlobals: false` its hooks come from a module that Jest itself provides.

module.exports = require('./hooks')(typeof beforeAll === 'function' ? { beforeAll, afterEach, afterAll } : require('@jest/globals'));
